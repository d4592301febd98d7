//! The reasons why a node does not start.

use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;

use gritmesh_actor::RegistryError;
use gritmesh_core::RecordError;
use gritmesh_runtime::{DiskError, NodeId};
use gritmesh_store_rocksdb::OpenError;
use gritmesh_transport::IdentityError;

use crate::config::RangeError;
use crate::files;

/// Why a node did not start. No part of the node keeps running. Each message says how to fix the problem.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum StartError {
    /// The data directory cannot be used.
    #[error(transparent)]
    Open(#[from] OpenError),
    /// The disk returned an error.
    #[error("cannot use the data directory: {}", match .0 {
        DiskError::Full => "enlarge its file system, or delete other files on it",
        _ => "check its disk, or choose another one with `--data`",
    })]
    Disk(#[from] DiskError),
    /// The records of earlier starts are damaged or unusable.
    #[error(transparent)]
    Record(#[from] RecordError),
    /// The node has no usable key.
    #[error(transparent)]
    Identity(#[from] IdentityError),
    /// The node's key exists, but the database that belongs to it is lost.
    #[error(
        "the data directory {} has a key, but its database is empty or missing: delete `identity.key` to start as a \
         new node",
        directory.display()
    )]
    KeyWithoutDatabase {
        /// The data directory.
        directory: PathBuf,
    },
    /// The database exists, but the key of the node to which it belongs is lost or replaced.
    #[error(
        "the data directory {} belongs to node {}, but `identity.key` was lost or replaced: restore it from a backup, \
         unless the node has run with another key since; or, if other nodes have the data, start with an empty \
         directory and run `gritmesh node replace`",
        directory.display(),
        owner.short()
    )]
    DatabaseWithoutKey {
        /// The data directory.
        directory: PathBuf,
        /// The node to which the database belongs.
        owner: NodeId,
    },
    /// An address does not parse.
    #[error("`{text}` is not an address to listen on: give `--{setting}` as HOST:PORT")]
    Address {
        /// The name of the flag with the address.
        setting: &'static str,
        /// The value of the setting.
        text: String,
        /// The parser's or resolver's error.
        source: io::Error,
    },
    /// A seed address cannot be dialled.
    #[error("`{text}` is not a seed: give `--seeds` as HOST:PORT,HOST:PORT, with ports from 1 to 65535")]
    Seed {
        /// The given seed address.
        text: String,
    },
    /// The host in `advertise` has no address that other nodes could reach.
    #[error(
        "`{text}` is not a host at which others could reach this node: give `--advertise` as a HOST that they can \
         reach, without a port"
    )]
    Advertise {
        /// The given host.
        text: String,
        /// Why the host is of no use.
        source: io::Error,
    },
    /// The machine has no address that the node could advertise.
    #[error(
        "this machine has no address at which others could reach {listen}: name one with `--advertise`, or listen on \
         127.0.0.1"
    )]
    NoAddress {
        /// The address to listen on.
        listen: SocketAddr,
    },
    /// The node would accept connections from other machines without a secret.
    #[error("{address} can be reached from other machines: set `--secret`, or listen on 127.0.0.1")]
    NoSecret {
        /// The address to listen on.
        address: SocketAddr,
    },
    /// Peers and HTTP have the same address.
    #[error("{address} is both `--listen` and `--http`: give one of them another port")]
    SameAddress {
        /// The address that both settings have.
        address: SocketAddr,
    },
    /// A secret cannot be read from its file.
    #[error("cannot read {place}, the file given by `--{setting}`")]
    SecretFile {
        /// The name of the flag that names the file.
        setting: &'static str,
        /// The path of the file with the secret.
        place: String,
        /// The error of the operating system.
        source: io::Error,
    },
    /// The secret is the text that `--dump-config` prints in its place, which everybody knows.
    #[error(
        "the secret is the placeholder that `--dump-config` prints: replace it by the secret of the cluster"
    )]
    SecretPlaceholder,
    /// The token has a character that no HTTP header can carry.
    #[error(
        "the token has an invalid character: use letters, digits and punctuation for `--token`, without spaces"
    )]
    Token,
    /// Listening on the peer address failed.
    #[error(transparent)]
    Peers(#[from] gritmesh_transport::ListenError),
    /// Listening on the HTTP address failed.
    #[error("cannot serve HTTP on {address}: free it, or choose another address with `--http`")]
    Http {
        /// The address on which HTTP should be served.
        address: SocketAddr,
        /// The error of the operating system.
        source: io::Error,
    },
    /// A setting is out of range.
    #[error(transparent)]
    Setting(#[from] gritmesh_core::NodeOptionsError),
    /// A setting is out of range.
    #[error(transparent)]
    Range(#[from] RangeError),
    /// An actor type cannot be registered.
    #[error(transparent)]
    Type(#[from] RegistryError),
    /// The limit on open files of the process is too low.
    #[error(
        "a node needs {} open files, and this process may have {limit}: raise its limit (`ulimit -n`, `LimitNOFILE=`)",
        files::OPEN_FILES_MIN
    )]
    Files {
        /// The limit on open files of the process.
        limit: u64,
    },
    /// The operating system returned no random bytes.
    #[error("the operating system returns no random numbers")]
    Entropy(#[source] io::Error),
}
