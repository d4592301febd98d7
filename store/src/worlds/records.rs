//! Records and ids with random fields. A valid one survives its encoding, and one that breaks a rule is refused.

use std::fmt::Debug;
use std::sync::Arc;

use gritmesh_runtime::{ActorAddress, NAME_BYTES_MAX, Rng, UnixTime};

use super::stock::{Stock, below, one_of};
use crate::blob::{Blob, BlobBody, INDEX_LEVELS_MAX, LEAF_BYTES, span};
use crate::chunks::{BlobReader, BlobWriter};
use crate::error::ObjectError;
use crate::exchange::UploadId;
use crate::headers::HEADERS_BYTES_MAX;
use crate::id::{ObjectId, ObjectKind};
use crate::message::{CONTENT_BYTES_MAX, Content, Message};
use crate::object::Object;
use crate::step::Step;

pub(super) fn check_records(rng: &mut Rng) {
    for _ in 0..8 {
        check_step(rng);
        check_message(rng);
    }
    check_blob(rng);
    check_index(rng);
    check_ids(rng);
}

fn check_blob(rng: &mut Rng) {
    let data = vec![7; one_of(rng, &[0, 9, 9, LEAF_BYTES, LEAF_BYTES + 1])];
    let header = rng.chance(0.5).then(|| (name(rng), "text".to_owned()));
    let has_valid_headers = header.as_ref().is_none_or(|(name, _)| is_name(name));
    let blob = Blob { headers: Vec::from_iter(header), body: BlobBody::Data(data.clone()) };
    check(
        rng,
        ObjectKind::Blob,
        (&blob, has_valid_headers && data.len() <= LEAF_BYTES),
        Blob::encode,
        Blob::decode,
    );
    let (writer, mut stock) = (BlobWriter::new(blob.headers.clone()), Stock::default());
    assert_eq!(writer.is_ok(), has_valid_headers, "whether a writer accepts its headers");
    let Ok(mut writer) = writer else { return };
    stock.objects.extend(writer.push(&data).expect("the blob is not too large"));
    let (id, rest) = writer.finish();
    stock.objects.extend(rest);
    let reader = BlobReader::open(&stock.objects, id).expect("the blob can be opened");
    assert!(reader.headers() == Ok(blob.headers) && reader.read_all() == Ok(data), "a blob has changed");
}

/// An index has exactly the pieces that its length needs.
fn check_index(rng: &mut Rng) {
    let (level, needed) = (1 + below(rng, usize::from(INDEX_LEVELS_MAX)) as u8, 2 + below(rng, 3));
    let length = needed as u64 * span(level - 1) - rng.below(LEAF_BYTES as u64);
    let pieces = one_of(rng, &[needed - 1, needed, needed, needed + 1]);
    let headers = Vec::from_iter(rng.chance(0.5).then(|| ("type".to_owned(), "text".to_owned())));
    let blob = Blob { headers, body: BlobBody::Index { level, length, pieces: vec![id(1); pieces] } };
    check(rng, ObjectKind::Blob, (&blob, pieces == needed), Blob::encode, Blob::decode);
}

/// An id is the hash that `docs/format.md` describes, for objects of any length. Ids survive as texts.
fn check_ids(rng: &mut Rng) {
    let mut bytes = vec![0; one_of(rng, &[1, 4_095, 16_383, 20_000]) + below(rng, 4)];
    rng.fill(&mut bytes);
    let kind = one_of(rng, &ObjectKind::ALL);
    bytes[0] = kind as u8;
    let id = ObjectId::of(kind, &bytes[1..]);
    assert_eq!(id.as_bytes(), blake3::hash(&bytes).as_bytes(), "the hash of {} bytes", bytes.len());
    assert_eq!(id.to_string().parse::<ObjectId>(), Ok(id), "the text of an id");
    let time = rng.below(1 << 42);
    let [upload, later] = [time, time + 1].map(|time| UploadId::new(UnixTime(time), rng.next_u64()));
    assert!(upload.begun().0 == time && upload.to_bytes() < later.to_bytes(), "the time of an upload");
    let text = upload.to_string();
    let read = [text.as_str(), &text[1..], &format!("+{}", &text[1..])].map(|it| it.parse::<UploadId>().ok());
    assert_eq!(read, [Some(upload), None, None], "the texts of an upload");
}

fn check_step(rng: &mut Rng) {
    let [previous, inbox, outbox, build, journal] =
        [1, 2, 3, 4, 5].map(|byte| rng.chance(0.5).then(|| id(byte)));
    let ([epoch, snapshot_epoch, time, cost], method) = ([(); 4].map(|()| rng.next_u64()), name(rng));
    let (number, actor, core, time) = (rng.below(4), address("account/alice"), id(6), UnixTime(time));
    let is_valid = is_name(&method) && if previous.is_some() { number > 1 } else { number == 1 };
    let step = Step {
        previous,
        number,
        actor,
        inbox,
        outbox,
        core,
        build,
        epoch,
        snapshot_epoch,
        time,
        method,
        journal,
        cost,
    };
    check(rng, ObjectKind::Step, (&step, is_valid), Step::encode, Step::decode);
}

fn check_message(rng: &mut Rng) {
    let (sequence, previous, method) = (rng.below(5), rng.chance(0.5).then(|| id(1)), name(rng));
    let length = one_of(rng, &[0, 9, 9, 9, CONTENT_BYTES_MAX, CONTENT_BYTES_MAX + 1]);
    let is_inline = rng.chance(0.7);
    let content = if is_inline { Content::Bytes(vec![7; length]) } else { Content::Blob(id(2)) };
    let (second, excess) = (one_of(rng, &["c", "c", "c", "b", "a", ""]), one_of(rng, &[0, 0, 1]));
    let mut headers = vec![
        ("b".to_owned(), "x".repeat(HEADERS_BYTES_MAX - 2 + excess)),
        (second.to_owned(), String::new()),
    ];
    headers.truncate(below(rng, 3));
    let is_valid = is_name(&method)
        && sequence > u64::from(previous.is_some())
        && (!is_inline || length <= CONTENT_BYTES_MAX)
        && (headers.len() < 2 || (second == "c" && excess == 0));
    let (sender, receiver, snapshot_epoch) =
        (address("account/alice"), address("acme:shop/b"), rng.next_u64());
    let message = Message { sender, receiver, sequence, previous, method, snapshot_epoch, headers, content };
    check(rng, ObjectKind::Message, (&message, is_valid), Message::encode, Message::decode);
}

fn check<T: Debug + PartialEq>(
    rng: &mut Rng,
    kind: ObjectKind,
    (record, is_valid): (&T, bool),
    encode: fn(&T) -> Arc<[u8]>,
    decode: fn(&[u8]) -> Result<T, ObjectError>,
) {
    let bytes = encode(record);
    assert!(decode(&bytes).ok().as_ref() == is_valid.then_some(record), "the decoding of {record:?}");
    assert_eq!(Object::check(kind, Arc::clone(&bytes)).is_ok(), is_valid, "the check of {record:?}");
    // A record has only one encoding, because its id is the hash of the bytes. The fixed fields are at the end.
    for _ in 0..20 {
        let mut forged = bytes.to_vec();
        let at = if rng.chance(0.1) { 0 } else { forged.len() - 1 - below(rng, forged.len().min(100)) };
        if rng.chance(0.1) {
            forged.insert(1, 0);
        } else {
            forged[at] ^= 1_u8 << rng.below(8);
        }
        let is_canonical = decode(&forged).ok().is_none_or(|read| encode(&read)[..] == forged[..]);
        assert!(is_canonical, "a second encoding of a {kind:?} is accepted");
        assert_eq!(
            Object::check(kind, Arc::from(&forged[..])).is_ok(),
            decode(&forged).is_ok(),
            "the check of a forged {kind:?}"
        );
    }
}

const fn id(byte: u8) -> ObjectId {
    ObjectId::from_bytes([byte; 32])
}

fn address(text: &str) -> ActorAddress {
    text.parse().expect("it is an address")
}

fn name(rng: &mut Rng) -> String {
    "n".repeat(one_of(rng, &[0, 1, 5, 5, 5, 9, NAME_BYTES_MAX, NAME_BYTES_MAX + 1]))
}

fn is_name(name: &str) -> bool {
    (1..=NAME_BYTES_MAX).contains(&name.len())
}
