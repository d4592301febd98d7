//! Performs the same run twice in parallel. Every line of the two traces must be the same.
//!
//! A run that is not deterministic may diverge at another line each time. A third run would not show where
//! the first two diverged, so both traces are compared while they are written.

use std::io::{self, Write};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::thread;

use crate::options::TraceOptions;
use crate::run::{Report, RunOptions, run};

/// Size of the chunks in which a trace is sent.
const CHUNK_BYTES: usize = 64 * 1024;

/// Maximum number of chunks of the faster run that wait for the slower one.
const CHUNKS_WAITING: usize = 64;

/// The first difference between two traces.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Difference {
    /// The number of the line, counted from 1.
    pub(super) line: u64,
    /// The text of the line in each trace; empty if the trace has ended.
    pub(super) texts: [String; 2],
}

/// Performs both runs in parallel. Returns the report of the first, and the first difference.
pub(super) fn compared(runs: [RunOptions; 2]) -> (Report, Option<Difference>) {
    thread::scope(|scope| {
        let [(one, ones), (other, others)] = runs.map(|options| {
            let (sender, receiver) = sync_channel(CHUNKS_WAITING);
            let sink = Chunks { gathered: Vec::with_capacity(2 * CHUNK_BYTES), sender };
            let trace = TraceOptions { sink: Some(Box::new(sink)), ..TraceOptions::default() };
            let options = options.again(trace);
            (scope.spawn(move || run(options)), receiver)
        });
        let difference = first_difference(&ones, &others);
        // Dropping the receivers stops the sending of the traces. The two runs themselves continue.
        drop((ones, others));
        let [one, other] = [one, other].map(|run| run.join().expect("a run turns panics into findings"));
        let difference = difference.or_else(|| {
            let texts = [one.to_string(), other.to_string()];
            (texts[0] != texts[1]).then_some(Difference { line: one.events + 1, texts })
        });
        (one, difference)
    })
}

fn first_difference(ones: &Receiver<Vec<u8>>, others: &Receiver<Vec<u8>>) -> Option<Difference> {
    let mut lines = 0;
    loop {
        let (one, other) = (ones.recv().unwrap_or_default(), others.recv().unwrap_or_default());
        if one.is_empty() && other.is_empty() {
            return None;
        }
        if one == other {
            lines += one.iter().filter(|byte| **byte == b'\n').count() as u64;
            continue;
        }
        let [mut one, mut other] = [&one, &other].map(|chunk| chunk.split(|byte| *byte == b'\n'));
        loop {
            lines += 1;
            // The chunks differ, so this loop ends. If one chunk has fewer lines, it yields an empty text.
            // Traces have no empty lines, so that text differs from the other chunk's line.
            let texts = [&mut one, &mut other].map(|lines| lines.next().unwrap_or_default());
            if texts[0] != texts[1] {
                let texts = texts.map(|text| String::from_utf8_lossy(text).into_owned());
                return Some(Difference { line: lines, texts });
            }
        }
    }
}

/// Sends the lines of a trace in large chunks. Each chunk ends with a complete line.
struct Chunks {
    gathered: Vec<u8>,
    sender: SyncSender<Vec<u8>>,
}

impl Write for Chunks {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.gathered.extend_from_slice(bytes);
        if self.gathered.len() >= CHUNK_BYTES && self.gathered.ends_with(b"\n") {
            self.flush()?;
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        let chunk = std::mem::replace(&mut self.gathered, Vec::with_capacity(2 * CHUNK_BYTES));
        self.sender.send(chunk).map_err(|_| io::ErrorKind::BrokenPipe.into())
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn options(load_percent: u32) -> RunOptions {
        RunOptions {
            nodes: 2,
            duration: Duration::from_secs(1),
            load_percent,
            only_cluster: true,
            ..RunOptions::of_seed("9")
        }
    }

    #[test]
    fn one_run_is_the_same_twice() {
        let (report, difference) = compared([options(100), options(100)]);
        assert_eq!(difference, None);
        assert_eq!(report.trace_hash, run(options(100)).trace_hash);
    }

    #[test]
    fn the_first_line_that_differs_is_found() {
        let traces = [100, 200].map(|load| {
            let path = std::env::temp_dir().join(format!("gritmesh-twice-{}-{load}", std::process::id()));
            let sink = io::BufWriter::new(std::fs::File::create(&path).unwrap());
            run(options(load).again(TraceOptions { sink: Some(Box::new(sink)), ..TraceOptions::default() }));
            let text = std::fs::read_to_string(&path).unwrap();
            std::fs::remove_file(path).unwrap();
            text
        });
        let pairs = traces[0].lines().zip(traces[1].lines()).enumerate();
        let (at, (one, other)) = { pairs }.find(|(_, (one, other))| one != other).unwrap();
        let difference = compared([options(100), options(200)]).1.unwrap();
        assert_eq!(difference, Difference { line: at as u64 + 1, texts: [one.to_owned(), other.to_owned()] });
    }
}
