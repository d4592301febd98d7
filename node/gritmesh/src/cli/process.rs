//! Prepares a process for its nodes or its command: runtime, signals, file permissions and limits.

use std::future::Future;
use std::pin::pin;
use std::{fs, io, thread};

use futures::future::select;
use rustix::fs::Mode;
use rustix::process::umask;
use tempfile::NamedTempFile;
use tokio::runtime::Builder;
use tokio::signal::unix::{Signal, SignalKind, signal};

use super::output::CommandError;
use crate::files;
use crate::node::Node;

/// The exit code that shells report for ctrl-C.
const INTERRUPTED: i32 = 130;

/// The permissions of the group and of other users. The umask removes them.
const OTHERS: u32 = 0o077;

/// Configures the process: new files are accessible to the user only, and the limit on open files is raised to its
/// maximum.
pub(super) fn configure() {
    umask(Mode::from_raw_mode(OTHERS));
    files::raise_limit();
}

/// Runs a future on a new multi-threaded runtime.
pub(super) fn block_on(future: impl Future<Output = Result<(), CommandError>>) -> Result<(), CommandError> {
    let executor = Builder::new_multi_thread().enable_all().build();
    let executor = executor.map_err(|error| CommandError::Usage(format!("cannot start threads: {error}")))?;
    let result = executor.block_on(future);
    // Returns without waiting for tasks that still run, such as a request to an unresponsive node.
    executor.shutdown_background();
    result
}

/// Creates a temporary file. From now on, ctrl-C and SIGTERM remove it before they end the process.
pub(super) fn removed_on_signal(
    create: impl FnOnce() -> io::Result<NamedTempFile>,
) -> io::Result<NamedTempFile> {
    let executor = Builder::new_current_thread().enable_io().build()?;
    // The signal handlers are installed before the file is created, so that an early signal cannot leave the file
    // behind. SIGHUP gets no handler, because a handler would undo `nohup`.
    let (mut interrupt, mut terminate) = {
        let _entered = executor.enter();
        (signal(SignalKind::interrupt())?, signal(SignalKind::terminate())?)
    };
    let file = create();
    let path = file.as_ref().ok().map(|file| file.path().to_owned());
    // The signal handlers cannot be uninstalled, so ctrl-C and SIGTERM no longer end the process by themselves. This
    // thread must end it, and therefore keeps waiting for a signal even after the file is gone.
    thread::Builder::new().spawn(move || {
        executor.block_on(select(pin!(interrupt.recv()), pin!(terminate.recv())));
        // The removal fails if the file already has its final name. That error is ignored.
        let _ = path.map(fs::remove_file);
        std::process::exit(INTERRUPTED)
    })?;
    file
}

/// What a signal of the operating system asks the node to do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SignalAction {
    /// Stop the nodes.
    Stop,
    /// Reload the settings.
    Reload,
}

/// The signals that this process handles.
#[derive(Debug)]
pub(super) struct Signals {
    interrupt: Signal,
    terminate: Signal,
    hangup: Signal,
}

impl Signals {
    pub(super) fn listen() -> Result<Self, CommandError> {
        let listen = |kind| {
            signal(kind).map_err(|error| CommandError::Usage(format!("cannot catch signals: {error}")))
        };
        Ok(Self {
            interrupt: listen(SignalKind::interrupt())?,
            terminate: listen(SignalKind::terminate())?,
            hangup: listen(SignalKind::hangup())?,
        })
    }

    /// Waits for the next signal.
    pub(super) async fn next(&mut self) -> SignalAction {
        tokio::select! {
            biased;
            _ = self.terminate.recv() => SignalAction::Stop,
            _ = self.interrupt.recv() => SignalAction::Stop,
            _ = self.hangup.recv() => SignalAction::Reload,
        }
    }

    /// Stops the nodes gracefully. A second signal ends the process at once.
    pub(super) async fn stop(&mut self, nodes: &[Node]) {
        let stopped = futures::future::join_all(nodes.iter().map(Node::shutdown));
        let second_signal = async { while self.next().await != SignalAction::Stop {} };
        tokio::select! {
            biased;
            () = second_signal => std::process::exit(INTERRUPTED),
            _ = stopped => {}
        }
    }
}
