//! The file `gritmesh.toml` of a bundle.

use std::collections::BTreeMap;

use gritmesh_wasm_host::GuestLimits;
use serde::Deserialize;
use serde::de::{self, Deserializer};

use super::error::BundleError;
use super::files::{BundleFiles, PATH_BYTES_MAX, checked};
use crate::config::{Limits, Size, check_bundle_limits};

/// The name of the manifest, at the top of a bundle.
pub(super) const MANIFEST: &str = "gritmesh.toml";

/// Maximum size of the manifest. The parser needs many times this size in memory, even for empty lines.
pub(super) const MANIFEST_BYTES_MAX: usize = 1 << 20;

/// The manifest of a bundle. A bundle without a manifest has no name, no version and no assets.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Manifest {
    /// The bundle's name, which is the same in all its versions.
    pub(super) name: Option<String>,
    pub(super) version: Option<String>,
    /// The path of the module. By default, the only `.wasm` file beside the manifest.
    pub(super) module: Option<String>,
    /// Whether the bundle may replace actor types that are compiled into the nodes or that belong to another bundle.
    #[serde(default)]
    pub(super) take_over: bool,
    /// Files and folders that belong to the bundle.
    #[serde(default)]
    pub(super) assets: Vec<String>,
    /// Variables that the handlers can read.
    #[serde(default)]
    pub(super) env: BTreeMap<String, String>,
    /// The names of secret variables. Their values are not in the bundle, because many clients can read a bundle. Each
    /// node reads the values from its own files.
    #[serde(default)]
    pub(super) secrets: Vec<String>,
    #[serde(default)]
    pub(super) limits: BundleLimits,
    /// The settings of single actor types, by name.
    #[serde(default)]
    pub(super) types: BTreeMap<String, TypeManifest>,
}

/// The settings of one actor type.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct TypeManifest {
    /// The limits for this type. Each overrides the corresponding limit of the bundle.
    pub(super) limits: BundleLimits,
}

/// The limits of one run of a handler. The node's limits also apply.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct BundleLimits {
    /// The maximum work in points. A point is about one instruction.
    pub(super) points: Option<u64>,
    #[serde(deserialize_with = "size")]
    pub(super) memory: Option<Size>,
    /// The maximum size of the answer or the error, together with the new plain fields.
    #[serde(deserialize_with = "size")]
    pub(super) output: Option<Size>,
}

impl BundleLimits {
    pub(super) fn of_guest(&self) -> GuestLimits {
        let [memory_bytes, output_bytes] = [self.memory, self.output].map(|size| size.map(|size| size.0));
        GuestLimits { points: self.points, memory_bytes, output_bytes }
    }
}

fn size<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Size>, D::Error> {
    let text = String::deserialize(deserializer);
    let text = text.map_err(|_| de::Error::custom("a size is a text with a unit, such as \"16MiB\""))?;
    text.parse().map(Some).map_err(de::Error::custom)
}

/// Describes a parser error in one line. The parser's own message has several lines and quotes the source.
fn invalid(text: &str, error: &toml::de::Error) -> BundleError {
    let reason = error.message().replace('\n', ", ");
    let before = error.span().and_then(|span| text.get(..span.start));
    BundleError::Manifest(match before {
        Some(before) => format!("line {}: {reason}", before.matches('\n').count() + 1),
        None => reason,
    })
}

impl Manifest {
    pub(super) fn parse(text: &[u8]) -> Result<Self, BundleError> {
        if text.len() > MANIFEST_BYTES_MAX {
            let reason =
                format!("it has more than {} MiB: move long texts to assets", MANIFEST_BYTES_MAX >> 20);
            return Err(BundleError::Manifest(reason));
        }
        let text = std::str::from_utf8(text).map_err(|error| BundleError::Manifest(error.to_string()))?;
        let mut manifest: Self = toml::from_str(text).map_err(|error| invalid(text, &error))?;
        if let Some(module) = &mut manifest.module {
            *module = checked(module)?;
        }
        for asset in &mut manifest.assets {
            *asset = checked(asset)?;
        }
        manifest.check_variables()?;
        for (prefix, limits) in manifest.all_limits() {
            let checked = check_bundle_limits(limits.points, limits.memory, limits.output);
            checked
                .map_err(|error| BundleError::Manifest(error.to_string().replacen("limits.", &prefix, 1)))?;
        }
        Ok(manifest)
    }

    /// Checks that the limits do not exceed the node's limits. Otherwise the node would silently apply its lower ones.
    pub(super) fn check_limits(&self, node: &Limits) -> Result<(), BundleError> {
        for (prefix, limits) in self.all_limits() {
            if let Some(wanted) = limits.points.filter(|points| *points > node.guest_points) {
                let (wanted, allowed) = (wanted.to_string(), node.guest_points.to_string());
                let (key, setting) = (format!("{prefix}points"), "limits.guest_points");
                return Err(BundleError::Limit { key, wanted, setting, allowed });
            }
            if let Some(wanted) = limits.memory.filter(|memory| *memory > node.guest_memory) {
                let (wanted, allowed) = (wanted.to_string(), node.guest_memory.to_string());
                let (key, setting) = (format!("{prefix}memory"), "limits.guest_memory");
                return Err(BundleError::Limit { key, wanted, setting, allowed });
            }
        }
        Ok(())
    }

    /// Returns the limits of the bundle and of each type. Each comes with the prefix of its TOML keys, such as
    /// `limits.`.
    fn all_limits(&self) -> impl Iterator<Item = (String, &BundleLimits)> {
        let of_types =
            self.types.iter().map(|(name, of_type)| (format!("types.{name}.limits."), &of_type.limits));
        [("limits.".to_owned(), &self.limits)].into_iter().chain(of_types)
    }

    /// Checks the names of the variables. A secret's name is also a file name, so it must not be a path.
    fn check_variables(&self) -> Result<(), BundleError> {
        let is_letter = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'_';
        let is_name =
            |name: &String| (1..=PATH_BYTES_MAX).contains(&name.len()) && name.bytes().all(is_letter);
        if let Some(name) = self.env.keys().chain(&self.secrets).find(|name| !is_name(name)) {
            let reason = format!("`{name}` is not the name of a variable: use letters, digits and `_`");
            return Err(BundleError::Manifest(reason));
        }
        match self.secrets.iter().find(|name| self.env.contains_key(*name)) {
            Some(name) => Err(BundleError::Manifest(format!("`{name}` is both in `env` and in `secrets`"))),
            None => Ok(()),
        }
    }

    /// Whether a file is an asset, or is in a folder of assets.
    pub(super) fn lists(&self, path: &str) -> bool {
        self.assets.iter().any(|asset| is_in(path, asset))
    }

    /// Checks that each asset has a file. An empty folder counts as missing, because the stored archive has only files.
    pub(super) fn check_assets(&self, files: &BundleFiles) -> Result<(), BundleError> {
        match self.assets.iter().find(|asset| !files.iter().any(|(path, _)| is_in(path, asset))) {
            Some(asset) => Err(BundleError::Missing { path: asset.clone() }),
            None => Ok(()),
        }
    }
}

/// Whether a file is this asset, or is in its folder.
fn is_in(path: &str, asset: &str) -> bool {
    path.strip_prefix(asset).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}
