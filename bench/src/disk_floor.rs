//! The floors for large objects: what this machine can do without Gritmesh. Processes receive blocks over
//! a [`Link`] and write them to a database like a node's, or read blocks from it and send them.
//! All processes share the same cores.

use std::io::{Read, Write};
use std::path::Path;
use std::sync::mpsc::sync_channel;
use std::thread;
use std::time::Instant;

use anyhow::{Context, Result, bail, ensure};
use clap::ValueEnum;
use gritmesh_core::disk_tables;
use gritmesh_runtime::{Batch, Change, Disk, DiskError, Reads};
use gritmesh_store_rocksdb::{Options, RocksDisk};

use crate::link::{Connection, Link};
use crate::role::Role;
use crate::transfer::quiet;

/// The size of the pieces of a large object.
pub(crate) const BLOCK_BYTES: usize = 64 * 1024;
/// The number of blocks in one write, and the maximum number of pending writes. Both are the same as in a node.
const WRITE_BLOCKS: usize = 64;
const WRITES_WAITING: usize = 2;
/// The first byte of a request. With `STORE`, the child process stores the blocks that follow. With `LOAD`, it sends
/// its stored blocks.
const STORE: u8 = 0;
const LOAD: u8 = 1;

/// Stores `content`, which consists of whole blocks, on three disks at once: the disks of this process and of
/// two child processes. Each write is synced. Then reads the content from one child process. Returns the bytes
/// per second of storing and of reading.
pub(crate) fn measure(link: Link, content: &[u8]) -> Result<[f64; 2]> {
    let directory = tempfile::tempdir()?;
    let start = |name: &str| {
        Role::start("disk", &[link.as_str(), &directory.path().join(name).display().to_string()])
    };
    let peers = [start("one")?, start("other")?];
    let own = RocksDisk::open(&directory.path().join("own"), &disk_tables::ALL, Options::default())?;
    let started = Instant::now();
    thread::scope(|scope| {
        let senders = peers.each_ref().map(|peer| {
            let address = &*peer.line;
            scope.spawn(move || send(link, address, content))
        });
        store(&own, content.chunks(BLOCK_BYTES).map(|block| Ok(block.to_vec())))?;
        senders.into_iter().try_for_each(|sender| sender.join().expect("no sender panics"))
    })?;
    let stored = content.len() as f64 / started.elapsed().as_secs_f64();
    own.close();
    peers.iter().try_for_each(|peer| quiet(peer.id()))?;
    let started = Instant::now();
    compare(request(link, &peers[0].line, LOAD, content)?, content)?;
    Ok([stored, content.len() as f64 / started.elapsed().as_secs_f64()])
}

/// Copies `content`, which consists of whole blocks, from the disk of a child process to that of this process.
/// Returns the bytes per second.
pub(crate) fn copy(link: Link, content: &[u8]) -> Result<f64> {
    let directory = tempfile::tempdir()?;
    let peer = Role::start("disk", &[link.as_str(), &directory.path().join("peer").display().to_string()])?;
    send(link, &peer.line, content)?;
    quiet(peer.id())?;
    let own = RocksDisk::open(&directory.path().join("own"), &disk_tables::ALL, Options::default())?;
    let started = Instant::now();
    let mut stream = request(link, &peer.line, LOAD, content)?;
    store(&own, content.chunks(BLOCK_BYTES).map(|_| receive(&mut stream)))?;
    let per_second = content.len() as f64 / started.elapsed().as_secs_f64();
    own.close();
    Ok(per_second)
}

/// Reads content to its end. Returns an error if it differs from the expected content.
pub(crate) fn compare(mut reader: impl Read, expected: &[u8]) -> Result<()> {
    let (mut block, mut at) = (vec![0; 4 * BLOCK_BYTES], 0);
    while at < expected.len() {
        let read = reader.read(&mut block)?;
        ensure!(read > 0, "the content ended after {at} bytes");
        ensure!(expected[at..].starts_with(&block[..read]), "another content was sent than stored");
        at += read;
    }
    Ok(())
}

/// Sends content to a child process. Returns when it is on the child's disk.
fn send(link: Link, address: &str, content: &[u8]) -> Result<()> {
    let mut stream = request(link, address, STORE, content)?;
    stream.write_all(content)?;
    stream.flush()?;
    stream.read_exact(&mut [0])?;
    Ok(())
}

fn request(link: Link, address: &str, verb: u8, content: &[u8]) -> Result<Box<dyn Connection>> {
    let mut stream = link.connect(address)?;
    let blocks = (content.len() / BLOCK_BYTES) as u64;
    stream.write_all(&[&[verb][..], &blocks.to_le_bytes()].concat())?;
    stream.flush()?;
    Ok(stream)
}

/// Runs the child process: stores the blocks that it receives, and sends stored blocks on request.
pub(crate) fn serve(arguments: &[String]) -> Result<()> {
    let [link, data] = arguments else {
        bail!("the process takes the kind of its link and the path of its disk")
    };
    let disk = RocksDisk::open(Path::new(data), &disk_tables::ALL, Options::default())?;
    Link::from_str(link, false).map_err(anyhow::Error::msg)?.listen(|stream| {
        let (mut verb, mut blocks) = ([0], [0; 8]);
        stream.read_exact(&mut verb)?;
        stream.read_exact(&mut blocks)?;
        let blocks = 0..u64::from_le_bytes(blocks);
        if verb == [STORE] {
            store(&disk, blocks.map(|_| receive(stream)))?;
            stream.write_all(&[STORE])?;
        } else {
            for number in blocks {
                let block = disk.get(disk_tables::PIECE, &number.to_be_bytes())?;
                stream.write_all(&block.context("the block was stored before")?)?;
            }
        }
        stream.flush()?;
        // Waits until the client closes the stream, because dropping a libp2p stream resets it.
        let _ = stream.read(&mut [0]);
        Ok(())
    })
}

fn receive(stream: &mut dyn Connection) -> Result<Vec<u8>> {
    let mut block = vec![0; BLOCK_BYTES];
    stream.read_exact(&mut block)?;
    Ok(block)
}

/// Writes blocks as a node writes pieces: each write has several blocks and is synced, while the next blocks
/// arrive.
fn store(disk: &RocksDisk, blocks: impl Iterator<Item = Result<Vec<u8>>>) -> Result<()> {
    let (written, completions) = sync_channel::<Result<(), DiskError>>(WRITES_WAITING);
    let (mut rows, mut pending) = (Vec::new(), 0);
    let mut blocks = (0_u64..).zip(blocks).peekable();
    while let Some((number, block)) = blocks.next() {
        rows.push(Change::put(disk_tables::PIECE, number.to_be_bytes(), block?));
        if rows.len() < WRITE_BLOCKS && blocks.peek().is_some() {
            continue;
        }
        if pending == WRITES_WAITING {
            completions.recv()??;
            pending -= 1;
        }
        let written = written.clone();
        let done = Box::new(move |result| drop(written.send(result)));
        disk.write(Batch::synced(std::mem::take(&mut rows)).into(), done);
        pending += 1;
    }
    for _ in 0..pending {
        completions.recv()??;
    }
    Ok(())
}
