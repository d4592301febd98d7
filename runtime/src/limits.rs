//! Limits on sizes, counts and durations.
//!
//! **Problem.** Production limits are so high that a healthy system never reaches them. So no test reaches a
//! limit either, not even in a simulated cluster, and the behaviour at the limit stays untested.
//!
//! **Design.** [`limits!`](macro@crate::limits) declares the limits of one component as a struct. Each limit has
//! its reason, its production value, and small values for tests. Machines get the struct as an argument.
//! [`LimitSet::each`] visits all limits by name, so the simulator can choose small values from its seed, and a
//! file can set them.
//!
//! **Deliberately absent.** Limits that must be the same on all nodes and in all releases, such as the
//! maximum size of a frame: they are constants. Settings for operators: they are part of a node's
//! configuration.

use std::fmt;
use std::time::Duration;

/// The value of a limit. As text, it is written `8`, `250ms` or `30s`.
pub trait Limit: fmt::Debug {
    /// The value as a text that [`Self::read`] accepts.
    fn text(&self) -> String;

    /// Parses a text into this value. Returns false and changes nothing if the text is invalid.
    fn read(&mut self, text: &str) -> bool;
}

macro_rules! number {
    ($($kind:ty),*) => {$(
        impl Limit for $kind {
            fn text(&self) -> String {
                self.to_string()
            }

            fn read(&mut self, text: &str) -> bool {
                text.parse().map(|value| *self = value).is_ok()
            }
        }
    )*};
}

number!(u8, u16, u32, u64, usize);

impl Limit for Duration {
    fn text(&self) -> String {
        match self.subsec_nanos() {
            0 => format!("{}s", self.as_secs()),
            nanos if nanos % 1_000_000 == 0 => format!("{}ms", self.as_millis()),
            _ => format!("{}us", self.as_micros()),
        }
    }

    fn read(&mut self, text: &str) -> bool {
        let at = text.find(|letter: char| !letter.is_ascii_digit()).unwrap_or(text.len());
        let (number, unit) = text.split_at(at);
        let Ok(number) = number.parse() else { return false };
        *self = match unit {
            "s" => Self::from_secs(number),
            "ms" => Self::from_millis(number),
            "us" => Self::from_micros(number),
            _ => return false,
        };
        true
    }
}

/// A limit with its name and its test values.
#[derive(Debug)]
pub struct NamedLimit<'a> {
    /// The name of the component and of the limit, for example `delivery.window`.
    pub name: String,
    /// Small values for tests.
    pub small: &'static [&'static str],
    /// The value, which the simulator may replace by a small one.
    pub value: &'a mut dyn Limit,
}

/// The limits of one or more components.
pub trait LimitSet {
    /// Calls `visit` for every limit, always in the same order.
    fn each(&mut self, visit: &mut dyn FnMut(NamedLimit<'_>));
}

/// Declares the limits of a component: for each limit its purpose, its production value, and small values for
/// tests.
///
/// ```
/// use std::time::Duration;
///
/// gritmesh_runtime::limits! {
///     /// Limits of a queue.
///     pub struct QueueLimits in "queue" {
///         /// Maximum number of queued requests. With more, the last ones would miss their deadline.
///         queued_max: usize = 1_000, small ["1", "2"];
///         /// Maximum time that a request waits.
///         timeout: Duration = Duration::from_secs(30), small ["50ms"];
///     }
/// }
///
/// assert_eq!(QueueLimits::default().queued_max, 1_000);
/// ```
#[macro_export]
macro_rules! limits {
    (
        $(#[$about:meta])*
        $visible:vis struct $name:ident in $component:literal {
            $(
                $(#[$reason:meta])*
                $limit:ident: $kind:ty = $production:expr, small [$($small:literal),+ $(,)?];
            )*
        }
    ) => {
        $(#[$about])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        $visible struct $name {
            $( $(#[$reason])* pub $limit: $kind, )*
        }

        impl $name {
            /// The production values.
            $visible const PRODUCTION: Self = Self { $( $limit: $production, )* };
        }

        impl Default for $name {
            fn default() -> Self {
                Self::PRODUCTION
            }
        }

        impl $crate::LimitSet for $name {
            fn each(&mut self, visit: &mut dyn FnMut($crate::NamedLimit<'_>)) {
                $(
                    visit($crate::NamedLimit {
                        name: concat!($component, ".", stringify!($limit)).to_owned(),
                        small: &[$($small),+],
                        value: &mut self.$limit,
                    });
                )*
            }
        }
    };
}

#[cfg(test)]
mod tests {
    use super::*;

    limits! {
        /// Limits of a queue.
        struct QueueLimits in "queue" {
            /// Maximum number of queued requests.
            queued_max: usize = 1_000, small ["1", "2"];
            /// Maximum time that a request waits.
            timeout: Duration = Duration::from_secs(30), small ["50ms"];
        }
    }

    #[test]
    fn each_limit_has_its_name_and_accepts_its_small_values() {
        let mut limits = QueueLimits::default();
        let mut names = Vec::new();
        limits.each(&mut |limit| {
            names.push(format!("{} = {}", limit.name, limit.value.text()));
            assert!(limit.small.iter().all(|small| limit.value.read(small)));
        });
        assert_eq!(names, ["queue.queued_max = 1000", "queue.timeout = 30s"]);
        assert_eq!(limits, QueueLimits { queued_max: 2, timeout: Duration::from_millis(50) });
    }

    #[test]
    fn durations_round_trip_as_text_and_invalid_texts_change_nothing() {
        for micros in [0, 1, 999, 1_000, 250_000, 30_000_000, 86_400_000_000] {
            let (value, mut read) = (Duration::from_micros(micros), Duration::MAX);
            assert!(read.read(&value.text()), "{value:?}");
            assert_eq!(read, value);
        }
        let mut value = Duration::from_secs(1);
        for text in ["", "s", "5", "5 s", "-1s", "1.5s", "99999999999999999999s", "5min"] {
            assert!(!value.read(text), "{text}");
        }
        let mut number = 7_u32;
        assert!(!number.read("4294967296") && !number.read("-1") && !number.read("1s"));
        assert_eq!((value, number), (Duration::from_secs(1), 7));
    }
}
