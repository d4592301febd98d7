//! Log lines, on standard error.

use std::fmt;
use std::io::{IsTerminal, stderr};
use std::panic::PanicHookInfo;

use tracing::field::Field;
use tracing_subscriber::filter::LevelFilter;
use tracing_subscriber::fmt::format::{Writer, debug_fn};
use tracing_subscriber::{EnvFilter, reload};

use super::printable::one_row;
use crate::config::{LogFilter, LogFormat};

/// The most verbose level of each noisy library, unless the user's filter names the library. The libraries' `info`
/// lines are not meant for operators, and their many `debug` lines hide all other lines. In a filter, the directive
/// with the longest matching target wins. The names here are as short as possible, so that any target in a user's
/// filter overrides them.
///
/// `multistream_select` and `yamux` warn about every closed connection. These warnings are not needed,
/// because a node itself logs which connections end, and why. `yamux` also logs an error for each invalid
/// frame, so a stranger could fill the log.
const LIBRARIES: [(&str, LevelFilter); 8] = [
    ("if_watch", LevelFilter::WARN),
    ("libp2p", LevelFilter::WARN),
    ("multistream_select", LevelFilter::ERROR),
    ("netlink", LevelFilter::WARN),
    ("rtnetlink", LevelFilter::WARN),
    ("rustls", LevelFilter::WARN),
    ("ureq", LevelFilter::WARN),
    ("yamux", LevelFilter::OFF),
];

type Replace = Box<dyn Fn(EnvFilter) -> Result<(), reload::Error>>;

/// The log of this process. Its filter can change at run time.
#[cfg_attr(test, derive(Default))]
pub(super) struct Log {
    /// Changes the filter. `None` if the program has its own subscriber.
    replace: Option<Replace>,
}

impl Log {
    /// Replaces the filter of this log.
    pub(super) fn replace(&self, filter: &LogFilter) {
        // Fails only if the subscriber no longer exists.
        let _ = self.replace.as_ref().map(|replace| replace(parsed(filter)));
    }
}

impl fmt::Debug for Log {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Log").finish_non_exhaustive()
    }
}

/// Starts logging, unless the program has already set its own subscriber.
pub(super) fn start(filter: &LogFilter, format: LogFormat) -> Log {
    let lines = tracing_subscriber::fmt().with_env_filter(parsed(filter)).with_writer(stderr);
    // A line that cannot be written is lost. The library would report that with `eprintln!`, which then panics.
    let lines = lines.log_internal_errors(false);
    let replace: Option<Replace> = match format {
        LogFormat::Pretty => {
            let lines = lines.fmt_fields(debug_fn(write_field));
            let lines = lines.with_ansi(stderr().is_terminal()).with_filter_reloading();
            let handle = lines.reload_handle();
            lines.try_init().is_ok().then(|| Box::new(move |filter| handle.reload(filter)) as Replace)
        }
        LogFormat::Json => {
            let lines = lines.json().flatten_event(true).with_filter_reloading();
            let handle = lines.reload_handle();
            let replace = Box::new(move |filter| handle.reload(filter)) as Replace;
            lines.try_init().is_ok().then(|| {
                std::panic::set_hook(Box::new(log_panic));
                replace
            })
        }
    };
    Log { replace }
}

/// Writes one field of a log line in the format of `tracing_subscriber`. Escapes control characters and line breaks,
/// because some fields contain text from untrusted peers.
fn write_field(writer: &mut Writer<'_>, field: &Field, value: &dyn fmt::Debug) -> fmt::Result {
    let value = one_row(&format!("{value:?}"));
    match (field.name(), writer.has_ansi_escapes()) {
        // The message is the first field, and its name is not shown.
        ("message", _) => writer.write_str(&value),
        // The `log.*` fields contain the source location of a line from the `log` crate. They are left out, because the
        // line already shows its target.
        (name, _) if name.starts_with("log.") => Ok(()),
        (name, true) => write!(writer, " \u{1b}[3m{name}\u{1b}[0m\u{1b}[2m=\u{1b}[0m{value}"),
        (name, false) => write!(writer, " {name}={value}"),
    }
}

fn parsed(filter: &LogFilter) -> EnvFilter {
    EnvFilter::try_new(with_quiet_libraries(filter.as_str())).expect("a `LogFilter` is always valid")
}

/// Adds directives to a filter that make the noisy libraries log less. No library logs more because of them.
fn with_quiet_libraries(filter: &str) -> String {
    let plain = |part: &str| part.trim().parse::<LevelFilter>().ok();
    let level = filter.split(',').filter_map(plain).next_back().unwrap_or(LevelFilter::OFF);
    let quiet = LIBRARIES.iter().filter(|(_, most)| *most < level);
    let mut parts: Vec<String> = quiet.map(|(target, most)| format!("{target}={most}")).collect();
    // The user's filter comes last, because the later of two directives with the same target wins.
    parts.push(filter.to_owned());
    parts.join(",")
}

/// Logs a panic. Rust's own message about a panic is not JSON, so it would break a log in this format.
fn log_panic(panic: &PanicHookInfo<'_>) {
    let place = panic.location().map(ToString::to_string);
    tracing::error!(place, reason = panic.payload_as_str(), "a thread panicked");
}

#[cfg(test)]
mod tests {
    use std::io::{self, Write};
    use std::sync::{Arc, Mutex};

    use super::*;

    #[derive(Clone, Default)]
    struct Kept(Arc<Mutex<Vec<u8>>>);

    impl Write for Kept {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            self.0.lock().unwrap().write(bytes)
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    /// Logs ten numbered lines. Returns the numbers of those that pass the filter.
    fn written(filter: &str) -> String {
        let kept = Kept::default();
        let writer = kept.clone();
        let filter = parsed(&filter.parse().unwrap());
        let subscriber = tracing_subscriber::fmt()
            .with_env_filter(filter)
            .with_writer(move || writer.clone())
            .without_time()
            .with_ansi(false)
            .finish();
        tracing::subscriber::with_default(subscriber, || {
            tracing::error!(target: "yamux::connection", "1");
            tracing::warn!(target: "yamux::connection", "2");
            tracing::warn!(target: "multistream_select::dialer_select", "3");
            tracing::warn!(target: "libp2p_tcp", "4");
            tracing::info!(target: "libp2p_swarm", "5");
            tracing::debug!(target: "libp2p_swarm", "6");
            tracing::debug!(target: "netlink_proto::connection", "7");
            tracing::info!(target: "gritmesh_core::node", "8");
            tracing::debug!(target: "gritmesh_core::node", "9");
            tracing::debug!(target: "an_application", "10");
        });
        let text = String::from_utf8(kept.0.lock().unwrap().clone()).unwrap();
        let numbers: Vec<&str> = text.lines().filter_map(|line| line.rsplit(' ').next()).collect();
        numbers.join(" ")
    }

    #[test]
    fn libraries_log_less_than_nodes_unless_the_filter_names_them() {
        for (filter, expected) in [
            ("off", ""),
            ("error", ""),
            ("warn", "4"),
            ("info", "4 8"),
            ("debug", "4 8 9 10"),
            ("TRACE", "4 8 9 10"),
            ("info,gritmesh_core=debug", "4 8 9"),
            ("gritmesh_core=debug", "8 9"),
            ("debug,libp2p_swarm=debug", "4 5 6 8 9 10"),
            ("info,libp2p=info", "4 5 8"),
            ("info,yamux=warn,multistream_select=warn", "1 2 3 4 8"),
            ("yamux=off,info", "4 8"),
        ] {
            assert_eq!(written(filter), expected, "{filter}");
        }
    }

    #[test]
    fn untrusted_text_cannot_break_a_log_line() {
        let kept = Kept::default();
        let writer = kept.clone();
        let fields = debug_fn(write_field);
        let lines = tracing_subscriber::fmt().with_ansi(true).fmt_fields(fields);
        let lines = lines.with_writer(move || writer.clone());
        tracing::subscriber::with_default(lines.finish(), || {
            let sent = "a\u{1b}[2J\nERROR b\u{202e}\r\u{9b}";
            tracing::warn!(text = sent, shown = %sent, "a peer says {sent}");
        });
        let text = String::from_utf8(kept.0.lock().unwrap().clone()).unwrap();
        let sent = "a\\u{1b}[2J\\nERROR b\\u{202e}\\r\\u{9b}";
        let name = |name: &str| format!("\u{1b}[3m{name}\u{1b}[0m\u{1b}[2m=\u{1b}[0m");
        let fields = format!("a peer says {sent} {}\"{sent}\" {}{sent}\n", name("text"), name("shown"));
        assert!(text.ends_with(&fields), "{text:?}");
    }
}
