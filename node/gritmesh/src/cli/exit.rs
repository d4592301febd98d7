//! Exit codes, for scripts.

use std::process::ExitCode;

use crate::http_client::ApiError;

/// Exit codes of failed commands. A success has code 0. A signal that interrupts a command causes code 130.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Exit {
    /// The command was refused or failed. A retry would fail, too.
    Refused,
    /// The command line or a setting is wrong, or the node cannot start.
    Usage,
    /// Nothing was done. A retry may succeed later.
    Retryable,
    /// The request may have taken effect, because no answer has arrived.
    Unknown,
    /// No node answers, or the server is not a node.
    Unreachable,
}

/// The help on exit codes, below the examples.
pub(super) const EXIT_HELP: &str = "
Exit codes:
  0    done
  1    refused or failed: the same command would fail again
  2    the command line or a setting is wrong, or the node cannot start
  3    not done now: the same command may succeed later
  4    the outcome is unknown: the command may have taken effect
  5    no node answers at the address
  130  a second signal interrupted the shutdown, or a signal ended `grit get`

With -o json, every failure is one JSON document on standard output, with `code`, `message` and `exit`.
A command that a signal ends prints none.";

impl Exit {
    pub(super) fn of(api_error: &ApiError) -> Self {
        match api_error.code() {
            "unknown_outcome" => Self::Unknown,
            "unreachable" | "not_a_node" => Self::Unreachable,
            _ if api_error.is_retryable() => Self::Retryable,
            _ => Self::Refused,
        }
    }

    pub(super) const fn code(self) -> u8 {
        match self {
            Self::Refused => 1,
            Self::Usage => 2,
            Self::Retryable => 3,
            Self::Unknown => 4,
            Self::Unreachable => 5,
        }
    }
}

impl From<Exit> for ExitCode {
    fn from(exit: Exit) -> Self {
        Self::from(exit.code())
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    const DOCUMENT: &str = include_str!("../../../../docs/errors.md");

    #[test]
    fn the_exit_code_says_whether_a_retry_can_help() {
        let exit = |code: &str, retryable: bool| {
            Exit::of(&ApiError(json!({ "code": code, "retryable": retryable }))).code()
        };
        for (code, retryable, expected) in [
            ("bad_arguments", false, 1),
            ("not_delivered", true, 3),
            ("unknown_outcome", false, 4),
            ("unreachable", false, 5),
            ("not_a_node", false, 5),
            ("a_code_of_a_later_version", true, 3),
        ] {
            assert_eq!(exit(code, retryable), expected, "{code}");
        }
    }

    /// The help text and `docs/errors.md` list the same codes.
    #[test]
    fn every_exit_code_is_documented() {
        let helped = EXIT_HELP.lines().filter_map(|line| line.strip_prefix("  "));
        let helped: Vec<&str> = helped.filter_map(|line| line.split_whitespace().next()).collect();
        assert_eq!(helped, ["0", "1", "2", "3", "4", "5", "130"]);
        let section = DOCUMENT.split("\n## Command line\n").nth(1).unwrap();
        let rows = section.lines().filter_map(|line| line.strip_prefix("| ")?.split(' ').next());
        let documented: Vec<&str> = rows.filter(|cell| cell.parse::<u8>().is_ok()).collect();
        assert_eq!(documented, helped);
    }
}
