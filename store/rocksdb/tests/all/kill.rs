//! A process that is killed while it writes.

use std::io::{BufRead, BufReader};
use std::path::Path;

use gritmesh_runtime::disk_conformance::tables;
use gritmesh_runtime::{Batch, Disk, Reads};

use crate::{child, open, put};

const ROLE: &str = "kill::writes_until_it_is_killed";

/// A batch is synced if its number is a multiple of this constant.
const SYNC_EVERY: u64 = 7;

/// Limit of the child's batches in flight, which is less than the queue allows.
const IN_FLIGHT_MAX: u64 = 200;

/// The child process: writes numbered batches and prints a line for each that is durable.
#[test]
fn writes_until_it_is_killed() {
    let Some(directory) = child::role(ROLE) else { return };
    let disk = open(&directory);
    let written = count(&disk);
    let (sender, receiver) = std::sync::mpsc::sync_channel(IN_FLIGHT_MAX as usize);
    for number in written + 1..u64::MAX {
        let key = number.to_be_bytes();
        let changes = vec![put(tables::QUEUE, &key, &[number as u8; 256]), put(tables::SMALL, b"last", &key)];
        let (sync, sender) = (number % SYNC_EVERY == 0, sender.clone());
        let done = Box::new(move |result: Result<(), _>| {
            result.expect("a healthy disk writes everything");
            if sync {
                println!("durable {number}");
            }
            sender.send(()).expect("the writer counts");
        });
        disk.write(Batch { changes, sync }.into(), done);
        if number - written > IN_FLIGHT_MAX {
            receiver.recv().expect("every batch completes");
        }
    }
}

fn count(disk: &dyn Reads) -> u64 {
    let last = disk.get(tables::SMALL, b"last").expect("the disk can be read");
    last.map_or(0, |bytes| u64::from_be_bytes(bytes.try_into().expect("the record is a number")))
}

/// Runs the child until it has printed this many lines, kills it, and returns the last printed number.
fn kill_after(directory: &Path, lines: usize) -> u64 {
    let mut victim = child::command(ROLE, directory).spawn().expect("this program can be started");
    let output = BufReader::new(victim.stdout.take().expect("the output is piped"));
    let mut last = None;
    let mut durable_lines = 0;
    // Reads to the end, because lines that were printed before the kill count too.
    for line in output.lines() {
        let line = line.expect("the output is text");
        // The last line may be torn. The test framework prints text before the first line, without a line
        // break.
        let number = line.rsplit_once("durable ").and_then(|(_, number)| number.parse::<u64>().ok());
        last = number.or(last);
        durable_lines += usize::from(number.is_some());
        if durable_lines == lines {
            victim.kill().expect("it can be killed");
        }
    }
    victim.wait().expect("it ends");
    last.expect("the victim wrote something before it was killed")
}

#[test]
fn acknowledged_batches_survive_a_kill() {
    let folder = tempfile::tempdir().unwrap();
    let mut before = 0;
    for lines in [1, 40, 7, 300, 90] {
        let durable = kill_after(folder.path(), lines);
        let disk = open(folder.path());
        let count = count(&disk);
        // The last line may end within its number, so the reported number may be too small.
        assert!(
            durable > before && count >= durable,
            "{count} batches survived, {durable} were reported as durable"
        );
        let found = disk.scan(tables::QUEUE, &[]..&[0xff; 9], usize::MAX).unwrap();
        let keys: Vec<_> = found.iter().map(|(key, _)| key.clone()).collect();
        let expected: Vec<_> = (1..=count).map(|number| number.to_be_bytes().to_vec()).collect();
        assert!(keys == expected, "the surviving batches are a prefix, without gaps");
        assert!(found.iter().all(|(key, value)| value == &[key[7]; 256]));
        before = count;
    }
}
