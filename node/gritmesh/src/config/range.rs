//! The allowed range of each setting. Values that no node can work with are refused before the start.

use std::fmt;
use std::time::Duration;

use gritmesh_core::{ANSWERS_KEPT_MIN, ENGINES_MAX, LABEL_BYTES_MAX, SEEDS_MAX, SHARDS_MAX};
use gritmesh_runtime::admission::{SECRET_CHARS_MAX, SECRET_CHARS_MIN, SECRETS_MAX};
use gritmesh_runtime::{ActorAddress, AddressError, NAME_BYTES_MAX, is_unprintable};

use super::copy_limit::CopyLimit;
use super::history::HistorySettings;
use super::memory_limit::MemoryLimit;
use super::secrets::SecretString;
use super::settings::Settings;
use super::units::Size;

const ZERO: Duration = Duration::ZERO;
const MILLISECOND: Duration = Duration::from_millis(1);
const SECOND: Duration = Duration::from_secs(1);
const HOUR: Duration = Duration::from_secs(60 * 60);
const DAY: Duration = Duration::from_secs(24 * 60 * 60);
/// One year. No client repeats a request after a longer time, so keeping answers longer would only fill the disks.
const ANSWERS_KEPT_MAX: Duration = Duration::from_secs(31_557_600);
/// The highest value of `limits.http_requests`. A node serves fewer connections, so more would have no effect.
const HTTP_REQUESTS_MAX: usize = 1_000_000;
/// The highest value of `history.steps`. No actor ever makes this many steps.
const HISTORY_STEPS_MAX: u64 = 1_000_000_000_000;
/// A hundred years. A longer time would have the same effect as `off`.
const HISTORY_AGE_MAX: Duration = Duration::from_secs(3_155_760_000);
/// The lowest allowed memory limit is the memory that an idle node uses. The highest one is more than any
/// machine has.
const MEMORY_MIN: Size = Size(16 << 20);
const MEMORY_MAX: Size = Size(1 << 50);
/// At the minimum rate, scrubbing a gigabyte takes more than ten days. No disk reaches the maximum rate.
const SCRUB_MIN: Size = Size(1 << 10);
const SCRUB_MAX: Size = Size(1 << 40);
/// At the minimum rate, copying a terabyte takes twelve days.
const COPY_MIN: Size = Size(1 << 20);
/// The minimum of points just lets a handler read its arguments. The maximum lets it run for about half an hour.
const GUEST_POINTS_MIN: u64 = 100_000;
const GUEST_POINTS_MAX: u64 = 1_000_000_000_000;
/// A compiled module needs about a megabyte of memory to start. WebAssembly can address 4 GiB.
const GUEST_MEMORY_MIN: Size = Size(1 << 20);
const GUEST_MEMORY_MAX: Size = Size(4 << 30);
/// A guest returns its result in one frame of at most 4 MiB. The minimum leaves enough room for an error.
const GUEST_OUTPUT_MIN: Size = Size(1 << 10);
const GUEST_OUTPUT_MAX: Size = Size(4 << 20);
/// The lowest value of `timeouts.letters_kept`. An operator needs time to notice a dead letter before it is deleted.
const LETTERS_KEPT_MIN: Duration = HOUR;
/// The highest value of `timeouts.prune_every`. The same round pins new bundles, which otherwise expire after a day.
const PRUNE_EVERY_MAX: Duration = HOUR;

/// A value outside the range of its setting.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RangeError {
    /// The value is too small or too large.
    #[error("`{key}` is {value}: {least} to {most} are allowed")]
    Outside {
        /// The key of the setting in the configuration file.
        key: Box<str>,
        /// The value that is out of range, with its unit.
        value: String,
        /// The lowest allowed value.
        least: String,
        /// The highest allowed value.
        most: String,
    },
    /// A name has an invisible character, or a character that changes how other characters are displayed.
    #[error("`{key}` has the character {letter:?}: names may have only printable characters")]
    Letter {
        /// The key of the setting in the configuration file.
        key: &'static str,
        /// The first character that is not allowed.
        letter: char,
    },
    /// A key names a tenant, but no tenant can have this name.
    #[error("`{key}`: {error}")]
    Tenant {
        /// The key of the setting in the configuration file.
        key: Box<str>,
        /// What is wrong with the name.
        error: AddressError,
    },
}

impl RangeError {
    /// Returns the name of the setting.
    pub fn key(&self) -> &str {
        match self {
            Self::Outside { key, .. } | Self::Tenant { key, .. } => key,
            Self::Letter { key, .. } => key,
        }
    }
}

impl Settings {
    /// Checks the range of every setting.
    ///
    /// # Errors
    /// The first value that is out of range.
    pub fn check(&self) -> Result<(), RangeError> {
        let (times, limits) = (&self.timeouts, &self.limits);
        within("engines", self.engines, 0, ENGINES_MAX)?;
        within("shards", self.shards, 1, SHARDS_MAX as u32)?;
        let addresses = |number| Counted(number, "addresses");
        within("seeds", addresses(self.seeds.len()), addresses(0), addresses(SEEDS_MAX))?;
        check_name("cluster", &self.cluster, NAME_BYTES_MAX)?;
        check_name("name", &self.name, LABEL_BYTES_MAX)?;
        check_name("zone", &self.zone, LABEL_BYTES_MAX)?;
        check_secrets(self.secret.iter().filter_map(SecretString::inline))?;
        for (key, value, least, most) in [
            ("timeouts.call", times.call, MILLISECOND, DAY),
            ("timeouts.drain", times.drain, ZERO, DAY),
            ("timeouts.replace_after", times.replace_after, SECOND, DAY),
            ("timeouts.lame_duck", times.lame_duck, ZERO, HOUR),
            ("timeouts.shutdown", times.shutdown, MILLISECOND, DAY),
            ("timeouts.found_after", times.found_after, ZERO, HOUR),
            ("timeouts.answers_kept", times.answers_kept, ANSWERS_KEPT_MIN, ANSWERS_KEPT_MAX),
            ("timeouts.prune_every", times.prune_every, SECOND, PRUNE_EVERY_MAX),
        ] {
            within(key, Time(value), Time(least), Time(most))?;
        }
        within("limits.http_requests", limits.http_requests, 1, HTTP_REQUESTS_MAX)?;
        within("limits.guest_points", limits.guest_points, GUEST_POINTS_MIN, GUEST_POINTS_MAX)?;
        within("limits.guest_memory", limits.guest_memory, GUEST_MEMORY_MIN, GUEST_MEMORY_MAX)?;
        check_history(&self.history)?;
        if let Some(size) = limits.scrub {
            within("limits.scrub", size, SCRUB_MIN, SCRUB_MAX)?;
        }
        if let CopyLimit::Bytes(size) = limits.copy {
            within("limits.copy", size, COPY_MIN, SCRUB_MAX)?;
        }
        if let Some(kept) = times.letters_kept {
            within("timeouts.letters_kept", Time(kept), Time(LETTERS_KEPT_MIN), Time(HISTORY_AGE_MAX))?;
        }
        match limits.memory {
            MemoryLimit::Bytes(bytes) => within("limits.memory", bytes, MEMORY_MIN, MEMORY_MAX),
            MemoryLimit::Detected | MemoryLimit::Off => Ok(()),
        }
    }
}

/// Checks the limits of histories. A tenant's limit above the general one is refused, because it would have no effect:
/// the node would delete steps that the operator means to keep.
fn check_history(history: &HistorySettings) -> Result<(), RangeError> {
    let (steps_max, age_max) =
        (history.steps.unwrap_or(HISTORY_STEPS_MAX), history.age.unwrap_or(HISTORY_AGE_MAX));
    within("history.steps", steps_max, 1, HISTORY_STEPS_MAX)?;
    within("history.age", Time(age_max), Time(SECOND), Time(HISTORY_AGE_MAX))?;
    for (tenant, limits) in &history.tenants {
        let key = format!("history.tenants.{}", tenant.escape_debug());
        if let Err(error) = ActorAddress::in_tenant(tenant, "type", "id") {
            return Err(RangeError::Tenant { key: key.into(), error });
        }
        if let Some(steps) = limits.steps {
            within(&format!("{key}.steps"), steps, 1, steps_max)?;
        }
        if let Some(age) = limits.age {
            within(&format!("{key}.age"), Time(age), Time(SECOND), Time(age_max))?;
        }
    }
    Ok(())
}

/// Checks the limits that a bundle sets for its own handlers.
pub(crate) fn check_bundle_limits(
    points: Option<u64>,
    memory: Option<Size>,
    output: Option<Size>,
) -> Result<(), RangeError> {
    if let Some(size) = output {
        within("limits.output", size, GUEST_OUTPUT_MIN, GUEST_OUTPUT_MAX)?;
    }
    if let Some(points) = points {
        within("limits.points", points, GUEST_POINTS_MIN, GUEST_POINTS_MAX)?;
    }
    memory.map_or(Ok(()), |size| within("limits.memory", size, GUEST_MEMORY_MIN, GUEST_MEMORY_MAX))
}

/// Checks that a name is valid, so that other nodes do not refuse it when this node connects.
fn check_name(key: &'static str, name: &str, bytes_max: usize) -> Result<(), RangeError> {
    let bytes = |number| Counted(number, "bytes");
    within(key, bytes(name.len()), bytes(0), bytes(bytes_max))?;
    match name.chars().find(|c| is_unprintable(*c)) {
        Some(letter) => Err(RangeError::Letter { key, letter }),
        None => Ok(()),
    }
}

/// Checks the length and the number of secrets. An error shows the length of a secret, never its text.
pub(crate) fn check_secrets<'a>(secrets: impl Iterator<Item = &'a str>) -> Result<(), RangeError> {
    let mut count = 0;
    for secret in secrets {
        let characters =
            |number: usize| Counted(number, if number == 1 { "character" } else { "characters" });
        let length = characters(secret.chars().count());
        within("secret", length, characters(SECRET_CHARS_MIN), characters(SECRET_CHARS_MAX))?;
        count += 1;
    }
    let secrets = |number| Counted(number, "secrets");
    within("secret", secrets(count), secrets(0), secrets(SECRETS_MAX))
}

fn within<T: PartialOrd + fmt::Display>(key: &str, value: T, least: T, most: T) -> Result<(), RangeError> {
    match least <= value && value <= most {
        true => Ok(()),
        false => {
            let [value, least, most] = [value, least, most].map(|value| value.to_string());
            Err(RangeError::Outside { key: key.into(), value, least, most })
        }
    }
}

/// A number with its unit. An error message about a secret contains the secret's length in this form, such as
/// `12 characters`, and never the secret.
#[derive(Clone, Copy, PartialEq, PartialOrd)]
struct Counted(usize, &'static str);

impl fmt::Display for Counted {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.0, self.1)
    }
}

/// A duration that prints in readable form.
#[derive(Clone, Copy, PartialEq, PartialOrd)]
struct Time(Duration);

impl fmt::Display for Time {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        humantime::format_duration(self.0).fmt(f)
    }
}
