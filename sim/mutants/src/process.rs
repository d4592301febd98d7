//! Runs programs that may hang or use all available memory.

use std::collections::BTreeMap;
use std::io::Read;
use std::iter;
use std::os::unix::process::ExitStatusExt;
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread;
use std::time::Duration;

use anyhow::{Context, Result};

/// Limit of the writable memory of a program with a bug. Correct programs need a tenth of it.
const MEMORY_LIMIT_BYTES: u64 = 8 << 30;

/// The number of the signal `SIGXCPU`.
const OUT_OF_PROCESSOR_TIME: i32 = 24;

/// The output of a program, and whether it succeeded.
pub(crate) struct Output {
    pub(crate) success: bool,
    pub(crate) text: String,
}

/// Creates a command that runs a program with limited memory and processor time. Unlike elapsed time,
/// processor time does not depend on the other programs on the machine.
pub(crate) fn limited(program: impl AsRef<std::ffi::OsStr>, processor_time: Duration) -> Command {
    let mut command = Command::new("prlimit");
    let seconds = processor_time.as_secs().max(1);
    // At the soft limit the kernel sends `SIGXCPU`, which `run` recognises. At the hard limit the
    // kernel kills the program.
    command.arg(format!("--cpu={seconds}:{}", seconds + 5));
    // The address space has no limit, because each instance of a guest reserves some GiB of it.
    command.arg(format!("--data={MEMORY_LIMIT_BYTES}")).arg(program);
    command
}

/// Runs a program until it ends. Returns `None` if the program runs longer than `limit`, or uses up its processor time.
pub(crate) fn run(mut command: Command, limit: Duration) -> Result<Option<Output>> {
    command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().with_context(|| format!("{:?} starts", command.get_program()))?;
    let (sender, receiver) = mpsc::channel::<()>();
    let read = |mut pipe: Box<dyn Read + Send>, open: mpsc::Sender<()>| {
        thread::spawn(move || {
            let (mut bytes, _open) = (Vec::new(), open);
            pipe.read_to_end(&mut bytes).map(|_| String::from_utf8_lossy(&bytes).into_owned())
        })
    };
    let out = read(Box::new(child.stdout.take().expect("piped")), sender.clone());
    let errors = read(Box::new(child.stderr.take().expect("piped")), sender);
    // The channel closes when the program has closed both pipes, which means that it has ended by itself.
    let is_late = receiver.recv_timeout(limit) == Err(RecvTimeoutError::Timeout);
    if is_late {
        child.kill()?;
    }
    let status = child.wait()?;
    if is_late || status.signal() == Some(OUT_OF_PROCESSOR_TIME) {
        return Ok(None);
    }
    let text =
        out.join().expect("reading does not panic")? + &errors.join().expect("reading does not panic")?;
    Ok(Some(Output { success: status.success(), text }))
}

/// Calls `work` for each item, on one thread per core. Returns the results in the order of the items.
///
/// # Errors
/// If a call of `work` fails. No further call begins after the failure.
pub(crate) fn on_all_cores<T: Sync, R: Send>(
    items: &[T],
    work: impl Fn(&T) -> Result<R> + Sync,
) -> Result<Vec<R>> {
    let next = AtomicUsize::new(0);
    let worker = || -> Result<Vec<(usize, R)>> {
        let places = iter::repeat_with(|| next.fetch_add(1, Ordering::Relaxed));
        let taken = places.map_while(|place| Some((place, items.get(place)?)));
        let done: Result<_> = taken.map(|(place, item)| Ok((place, work(item)?))).collect();
        done.inspect_err(|_| next.store(items.len(), Ordering::Relaxed))
    };
    let cores = thread::available_parallelism()?.get();
    let done: Result<Vec<_>> = thread::scope(|scope| {
        let workers: Vec<_> = (0..cores).map(|_| scope.spawn(worker)).collect();
        workers.into_iter().map(|worker| worker.join().expect("it does not panic")).collect()
    });
    let done: BTreeMap<usize, R> = done?.into_iter().flatten().collect();
    Ok(done.into_values().collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shell(script: &str, limit: Duration) -> Option<Output> {
        let mut command = limited("sh", Duration::from_secs(1));
        command.args(["-c", script]);
        run(command, limit).unwrap()
    }

    #[test]
    fn a_program_ends_by_itself_or_is_ended() {
        let hour = Duration::from_secs(3600);
        let ended = shell("echo a; echo b >&2", hour).unwrap();
        assert!(ended.success);
        assert_eq!(ended.text, "a\nb\n");
        assert!(!shell("exit 3", hour).unwrap().success);
        assert!(shell("exec sleep 3600", Duration::from_millis(10)).is_none());
        assert!(shell("while :; do :; done", hour).is_none());
    }

    #[test]
    fn parallel_work_keeps_the_order_and_reports_an_error() {
        let items: Vec<u32> = (0..100).collect();
        assert_eq!(on_all_cores(&items, |item| Ok(*item)).unwrap(), items);
        assert!(on_all_cores(&items, |item| item.checked_sub(1).context("zero")).is_err());
    }
}
