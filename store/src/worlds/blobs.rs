//! A simulated world from one seed: a blob is written in random parts, and read in random ranges.
//!
//! **Problem.** The blobs of a simulated cluster seldom end at the border of a leaf, and never have two levels of
//! indices.
//!
//! **Design.** The content consists of a few leaves that repeat, so the world can build the expected objects of a
//! very large blob in no time. Only some seeds pass such a blob through the writer.

use gritmesh_runtime::{Rng, Seed};

use super::stock::{Stock, below, one_of};
use crate::blob::{Blob, BlobBody, INDEX_PIECES_MAX, LEAF_BYTES, span};
use crate::chunks::{BlobReader, BlobWriter, READ_BYTES_MAX};
use crate::error::GritError;
use crate::id::ObjectId;
use crate::object::Object;
use crate::objects::{MemoryObjects, Objects};
use crate::range::{BlobRange, RangePart};

const LEAF: u64 = LEAF_BYTES as u64;
/// The number of different leaves. It does not divide the number of pieces in an index.
const LEAVES: usize = 3;

/// Content that repeats after a few leaves.
struct Content {
    period: Vec<u8>,
    length: u64,
}

impl Content {
    fn bytes(&self, from: u64, to: u64) -> Vec<u8> {
        let (mut at, to, mut bytes) = (from, to.min(self.length), Vec::new());
        while at < to {
            let rest = &self.period[(at % self.period.len() as u64) as usize..];
            let part = &rest[..rest.len().min((to - at) as usize)];
            bytes.extend_from_slice(part);
            at += part.len() as u64;
        }
        bytes
    }

    /// Builds the objects as `docs/format.md` describes them. Returns the root and the leaves.
    fn build(&self, stock: &mut Stock) -> (ObjectId, Vec<ObjectId>) {
        let mut leaf =
            |number: u64| stock.add(&Blob::of_data(self.bytes(number * LEAF, (number + 1) * LEAF)));
        let last = self.length.saturating_sub(1) / LEAF;
        let full: Vec<ObjectId> = (0..last.min(LEAVES as u64)).map(&mut leaf).collect();
        let leaves: Vec<ObjectId> =
            full.into_iter().cycle().take(last as usize).chain([leaf(last)]).collect();
        let (mut ids, mut level) = (leaves.clone(), 0);
        while ids.len() > 1 {
            level += 1;
            let index = |(at, pieces): (usize, &[ObjectId])| {
                let length = span(level).min(self.length - at as u64 * span(level));
                stock.add_index(level, length, pieces.to_vec())
            };
            ids = ids.chunks(INDEX_PIECES_MAX).enumerate().map(index).collect();
        }
        (ids[0], leaves)
    }
}

/// Runs the world of one seed.
///
/// # Panics
/// If a blob has other objects or bytes than expected.
pub fn play(seed: u64) {
    let mut rng = Seed::from_number(seed).rng();
    let border = one_of(&mut rng, &[0, LEAF, LEAF, 2 * LEAF, 4 * LEAF, span(1), span(1) + LEAF, 2 * span(1)]);
    let mut content = Content { period: vec![0; LEAVES * LEAF_BYTES], length: near(&mut rng, border) };
    for part in content.period.chunks_mut(97) {
        part[0] = rng.below(256) as u8;
    }
    let mut stock = Stock::default();
    let (id, leaves) = content.build(&mut stock);
    if border < span(1) || rng.chance(0.1) {
        check_writer(&mut rng, &content, &stock, id);
    }
    let reader = BlobReader::open(&stock.objects, id).expect("the blob can be opened");
    assert_eq!(reader.length(), content.length, "the length of the blob");
    assert!(content.length <= READ_BYTES_MAX || reader.read_all().is_err(), "a read has no limit");
    for _ in 0..6 {
        let start = one_of(&mut rng, &[0, LEAF, border.saturating_sub(LEAF), border, span(1).min(border)]);
        let (from, length) = (near(&mut rng, start), one_of(&mut rng, &[0, 0, LEAF, 2 * LEAF]));
        let is_open = from + 3 * LEAF > content.length && rng.chance(0.3);
        let length = if is_open { u64::MAX } else { near(&mut rng, length) };
        let to = from.saturating_add(length);
        let (expected, range) = (content.bytes(from, to), format!("{from}..{to} of {}", content.length));
        assert!(
            reader.read(from, length).is_ok_and(|it| it == expected),
            "a reader gives wrong bytes for {range}"
        );
        let (found, read) =
            read_range(&stock.objects, BlobRange::new(id, from, to)).expect("the range is read");
        assert!(found == expected, "the pieces give wrong bytes for {range}");
        if !expected.is_empty() && leaves.len() > 1 {
            let needed = &leaves[(from / LEAF) as usize..to.min(content.length).div_ceil(LEAF) as usize];
            assert!(read == needed, "other leaves are read than those of {range}");
            let victim = one_of(&mut rng, needed);
            let source = stock.damaged(victim, &mut rng);
            let read = BlobReader::open(&source, id).and_then(|reader| reader.read(from, length));
            assert!(read.is_err(), "a reader passes a damaged leaf in {range}");
        }
    }
    check_lies(&mut rng);
}

/// A position at a border, next to it, or somewhere behind it.
fn near(rng: &mut Rng, border: u64) -> u64 {
    let behind = rng.below(LEAF);
    one_of(rng, &[border.saturating_sub(1), border, border, border + 1, border + behind])
}

fn check_writer(rng: &mut Rng, content: &Content, expected: &Stock, id: ObjectId) {
    let (mut writer, mut made, mut at) = (BlobWriter::plain(), MemoryObjects::new(), 0);
    while at < content.length {
        let border = one_of(rng, &[0, LEAF - at % LEAF, LEAF, 3 * LEAF]);
        let to = at + near(rng, border);
        made.extend(writer.push(&content.bytes(at, to)).expect("the blob is not too large"));
        at = to;
    }
    let (found, rest) = writer.finish();
    made.extend(rest);
    assert_eq!(found, id, "the id of a blob of {} bytes", content.length);
    let is_same = made.iter().map(Object::id).eq(expected.objects.iter().map(Object::id));
    assert!(is_same, "the writer returns other objects than those of its {} bytes", content.length);
}

/// Reads a range piece by piece. Returns its bytes, and the objects that were announced as leaves.
fn read_range(objects: &MemoryObjects, range: BlobRange) -> Result<(Vec<u8>, Vec<ObjectId>), GritError> {
    let (mut next, mut found, mut leaves) = (vec![range], Vec::new(), Vec::new());
    while let Some(range) = next.pop() {
        leaves.extend(range.is_leaf().then(|| range.id()));
        match range.read(&objects.read(&range.id())?)? {
            RangePart::Data(data) => found.extend(data),
            RangePart::Pieces(pieces) => next.extend(pieces.into_iter().rev()),
        }
    }
    Ok((found, leaves))
}

/// An index that does not fit its pieces, or that is not needed, is refused.
fn check_lies(rng: &mut Rng) {
    let mut stock = Stock::default();
    let rest = 2 + below(rng, 50);
    let [full, short] = [LEAF_BYTES, rest].map(|bytes| stock.add(&Blob::of_data(vec![1; bytes])));
    let headers = vec![("a".to_owned(), "b".to_owned())];
    let with_headers = stock.add(&Blob { headers, body: BlobBody::Data(vec![1; rest]) });
    let rest = rest as u64;
    let needless = stock.add_index(1, rest, vec![short]);
    let lies = [
        ("a last leaf that is longer", stock.add_index(1, LEAF + rest - 1, vec![full, short])),
        ("a last leaf that is shorter", stock.add_index(1, LEAF + rest + 1, vec![full, short])),
        ("a first leaf that is shorter", stock.add_index(1, LEAF + rest, vec![short, short])),
        ("a leaf with headers", stock.add_index(1, LEAF + rest, vec![full, with_headers])),
        ("an index in place of a leaf", stock.add_index(1, LEAF + rest, vec![full, needless])),
        ("too few pieces", stock.add_index(1, 2 * LEAF + rest, vec![full, full])),
        ("too many pieces", stock.add_index(1, 2 * LEAF, vec![full, full, short])),
        ("a single full leaf", stock.add_index(1, LEAF, vec![full])),
        ("a single short leaf", needless),
    ];
    let (lie, id) = one_of(rng, &lies);
    let read = BlobReader::open(&stock.objects, id).and_then(|reader| reader.read_all());
    assert!(read.is_err(), "a reader accepts an index with {lie}");
    let read = read_range(&stock.objects, BlobRange::new(id, 0, u64::MAX));
    assert!(read.is_err(), "a range accepts an index with {lie}");
}
