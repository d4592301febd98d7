//! An application in two builds. `update` replaces one build by the other while clients call the actors.
//!
//! The next build differs in everything that an update may change: it has another version of a stored state,
//! new names for two methods, and one more type. During the update, some messages and reminders can run on only
//! one of the two builds.

use std::ffi::OsString;
use std::process::{Command, ExitCode};

use anyhow::{Result, bail};
use gritmesh::cli::App;
use gritmesh::{NodeBuilder, Registry};
use serde::{Deserialize, Serialize};

/// The role of a process that runs a node of this application.
pub(crate) const ROLE: &str = "application";

const FIRST: &str = "first";
const NEXT: &str = "next";

/// A build of the application.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Build {
    First,
    Next,
}

impl Build {
    /// The command that runs a node of this build. The settings of the node can be added as flags.
    pub(crate) fn up(self) -> Result<Command> {
        let name = match self {
            Self::First => FIRST,
            Self::Next => NEXT,
        };
        let mut up = Command::new(std::env::current_exe()?);
        up.args(["child", ROLE, "--", name, "up"]);
        Ok(up)
    }
}

/// Runs the child process, which offers the command line of one build. The first argument names the build, and
/// also serves as the program name for the command-line parser.
pub(crate) fn run(arguments: Vec<String>) -> Result<ExitCode> {
    let types = match arguments.first().map(String::as_str) {
        Some(FIRST) => Registry::new().with::<first::Till>().with::<first::Journal>(),
        Some(NEXT) => Registry::new().with::<next::Till>().with::<next::Journal>().with::<next::Receipts>(),
        other => bail!("no such build: {other:?}"),
    };
    let app = App::new(move |node: NodeBuilder| node.types(types.clone()));
    Ok(app.run(arguments.into_iter().map(OsString::from)))
}

/// The counters in the state of a `Till` actor (a cash register).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Counts {
    /// The number of sales. Each sale sends a message to the till's `Journal` actor.
    pub(crate) sales: u64,
    /// The number of sales that also sent a message to a `Receipts` actor. Only the next build does that.
    pub(crate) receipts: u64,
    /// The number of reminders that were set.
    pub(crate) reminders: u64,
    /// The number of reminders that have run.
    pub(crate) reminded: u64,
}

/// The build that runs before the update.
pub(crate) mod first {
    use std::time::Duration;

    use gritmesh::prelude::*;
    use serde::{Deserialize, Serialize};

    #[actor(version = 1)]
    #[derive(Default, Serialize, Deserialize)]
    pub(crate) struct Till {
        sales: u64,
        reminders: u64,
        reminded: u64,
    }

    #[handlers]
    impl Till {
        async fn sell(&mut self, ctx: &mut Context<'_>) -> Result<(), CallError> {
            self.sales += 1;
            ctx.actor::<Journal>(ctx.address().id()).write().send()
        }

        /// Sets a reminder. Reminders with different numbers exist side by side.
        async fn remind_later(&mut self, number: u64, ctx: &mut Context<'_>) -> Result<(), ReminderError> {
            self.reminders += 1;
            let soon = Schedule::after(Duration::from_secs(5));
            ctx.remind(&number.to_string(), soon, ctx.this::<Self>().reminded())
        }

        async fn reminded(&mut self) {
            self.reminded += 1;
        }
    }

    #[actor]
    #[derive(Default, Serialize, Deserialize)]
    pub(crate) struct Journal {
        lines: u64,
    }

    #[handlers]
    impl Journal {
        async fn write(&mut self) {
            self.lines += 1;
        }
    }
}

/// The build to which the nodes are updated.
pub(crate) mod next {
    use std::time::Duration;

    use gritmesh::prelude::*;
    use serde::{Deserialize, Serialize};

    use crate::application::Counts;

    #[actor(version = 2, readable_from = 1)]
    #[derive(Default, Serialize, Deserialize)]
    pub(crate) struct Till {
        sales: u64,
        reminders: u64,
        reminded: u64,
        receipts: u64,
    }

    #[handlers]
    impl Till {
        async fn sell(&mut self, ctx: &mut Context<'_>) -> Result<(), CallError> {
            self.sales += 1;
            self.receipts += 1;
            let id = ctx.address().id();
            ctx.actor::<Journal>(id).write_line().send()?;
            ctx.actor::<Receipts>(id).print().send()
        }

        /// Sets a reminder. Reminders with different numbers exist side by side.
        async fn remind_later(&mut self, number: u64, ctx: &mut Context<'_>) -> Result<(), ReminderError> {
            self.reminders += 1;
            let soon = Schedule::after(Duration::from_secs(5));
            ctx.remind(&number.to_string(), soon, ctx.this::<Self>().ring())
        }

        #[alias("reminded")]
        async fn ring(&mut self) {
            self.reminded += 1;
        }

        #[query]
        fn counts(&self) -> Counts {
            let Self { sales, reminders, reminded, receipts } = *self;
            Counts { sales, receipts, reminders, reminded }
        }
    }

    #[actor]
    #[derive(Default, Serialize, Deserialize)]
    pub(crate) struct Journal {
        lines: u64,
    }

    #[handlers]
    impl Journal {
        #[alias("write")]
        async fn write_line(&mut self) {
            self.lines += 1;
        }

        #[query]
        fn lines(&self) -> u64 {
            self.lines
        }
    }

    /// A type that the first build does not have.
    #[actor]
    #[derive(Default, Serialize, Deserialize)]
    pub(crate) struct Receipts {
        printed: u64,
    }

    #[handlers]
    impl Receipts {
        async fn print(&mut self) {
            self.printed += 1;
        }

        #[query]
        fn printed(&self) -> u64 {
            self.printed
        }
    }
}
