//! The settings of a node, in four layers: defaults, a TOML file, environment variables, flags. Later layers
//! override earlier ones.
//!
//! An unknown key is an error that names the key and its layer, because a misspelt setting that is silently
//! ignored is discovered at the worst time. `gritmesh up --dump-config` prints the resulting settings as a TOML
//! file.

mod copy_limit;
mod dump;
mod filter;
mod history;
mod hosts;
mod layers;
mod log_format;
mod memory_limit;
mod networks;
mod range;
mod secrets;
mod services;
mod settings;
mod units;

pub use copy_limit::CopyLimit;
pub use filter::{LogFilter, LogFilterError};
pub use history::{HistorySettings, TenantHistory};
pub(crate) use hosts::HostName;
pub use hosts::HostPattern;
pub use layers::{ConfigError, Layers};
pub use log_format::LogFormat;
pub use memory_limit::MemoryLimit;
pub use networks::IpNetwork;
pub use range::RangeError;
pub(crate) use range::{check_bundle_limits, check_secrets};
pub use secrets::SecretString;
pub(crate) use secrets::{REDACTED, lines, secret_lines};
pub use settings::{Limits, Settings, Timeouts};
pub(crate) use units::parse_duration;
pub use units::{Size, SizeError};

#[cfg(test)]
mod tests;
