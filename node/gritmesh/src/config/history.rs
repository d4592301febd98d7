//! How much of their histories actors keep.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Deserializer, de};

use super::units;

/// How much of its history an actor keeps, unless its type says otherwise. A step is deleted when it is beyond either
/// limit.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct HistorySettings {
    /// The maximum number of steps to keep. `None`: no limit.
    #[serde(deserialize_with = "units::number_or_off")]
    pub steps: Option<u64>,
    /// How long to keep a step. `None`: forever.
    #[serde(deserialize_with = "units::duration_or_off")]
    pub age: Option<Duration>,
    /// Whether the node deletes nothing, and only logs how much it would delete.
    #[serde(deserialize_with = "units::text")]
    pub dry_run: bool,
    /// Lower limits for some tenants, by name.
    pub tenants: BTreeMap<String, TenantHistory>,
}

impl Default for HistorySettings {
    fn default() -> Self {
        Self {
            steps: Some(10_000),
            age: Some(Duration::from_secs(30 * 24 * 60 * 60)),
            dry_run: false,
            tenants: BTreeMap::new(),
        }
    }
}

/// The limits for the histories of one tenant. They must not be higher than those of [`HistorySettings`], so a
/// misspelt name deletes nothing. They do not apply to types with limits of their own.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct TenantHistory {
    /// The maximum number of steps that each actor keeps. `None`: as many as in other tenants.
    #[serde(deserialize_with = "tenant_steps")]
    pub steps: Option<u64>,
    /// How long to keep a step. `None`: as long as in other tenants.
    #[serde(deserialize_with = "tenant_age")]
    pub age: Option<Duration>,
}

fn tenant_steps<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<u64>, D::Error> {
    not_off(deserializer, units::parse_number).map(Some)
}

fn tenant_age<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Duration>, D::Error> {
    not_off(deserializer, units::parse_duration).map(Some)
}

/// Refuses `off`, because it would seem to keep all steps of the tenant, and the general limit would still delete them.
fn not_off<'de, D: Deserializer<'de>, T>(
    deserializer: D,
    parse: impl Fn(&str) -> Result<T, String>,
) -> Result<T, D::Error> {
    let text: String = units::text(deserializer)?;
    match text.as_str() {
        "off" => {
            Err(de::Error::custom("cannot be `off`; without this key, the limit of `[history]` applies"))
        }
        text => parse(text).map_err(de::Error::custom),
    }
}
