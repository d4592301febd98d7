//! The layout of a data directory: the names in it, and the format of its records.

/// The database's folder in the data directory.
pub(crate) const DATABASE: &str = "database";

/// The file with the node's key, next to the database's folder.
pub(crate) const IDENTITY: &str = "identity.key";

/// The folder with compiled modules. The node runs its files as native code.
pub(crate) const MODULES: &str = "modules";

/// The folders with the secrets of bundles and with compiled modules. An operator may put them into a new directory.
pub(crate) const KEPT_FOLDERS: [&str; 2] = ["secrets", MODULES];

/// The format of the records that this version writes. Increase it for every change that older versions would
/// misread.
pub(crate) const FORMAT: u32 = 1;

/// The key of the format in [`Table::NODE`](gritmesh_runtime::Table::NODE). The value is four bytes, little-endian.
pub(crate) const FORMAT_KEY: &[u8] = b"format";
