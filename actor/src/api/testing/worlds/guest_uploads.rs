//! A handler of a described type writes a large object in parts, and one of them cannot be stored.

use std::future::ready;
use std::iter::from_fn;
use std::sync::Arc;
use std::time::Duration;

use gritmesh_runtime::{BoxFuture, Rng};

use super::node::LoneNode;
use super::scripted_guest::{describe, reply};
use crate::activation::host::objects::Attachment;
use crate::api::described::access::GuestAccess;
use crate::api::described::program::{GuestCall, GuestProgram, GuestProgress, GuestReply, WaitingGuest};
use crate::api::described::request::{EndedOperation, GuestOperation, ObjectPart};
use crate::api::registry::Registry;
use crate::api::schema::TypeSchema;
use crate::call::codec;

const SCHEMA: &str =
    r#"{"durable": true, "version": 1, "state": {"count": "u64"}, "methods": {"write": {}}}"#;

/// The handler writes one byte in each part: the number of the part. It answers with the attachment.
#[derive(Clone, Copy)]
struct Writer {
    parts: u8,
    next: u8,
}

impl Writer {
    fn write_next(self, mut access: GuestAccess) -> BoxFuture<GuestProgress> {
        let Self { parts, next } = self;
        let (is_first, is_last) = (next == 0, next + 1 == parts);
        let part = ObjectPart { upload: 1, name: "picture".into(), content: vec![next], is_first, is_last };
        let part = GuestOperation::WritePart(part);
        // A part that is refused for lack of room must leave its upload intact.
        let sleeps: Vec<u32> = from_fn(|| access.start(GuestOperation::Sleep(Duration::ZERO)).ok()).collect();
        access.start(part.clone()).expect_err("there is no room");
        sleeps.into_iter().for_each(|sleep| access.forget(sleep));
        access.start(part).expect("the part follows a written one");
        Box::pin(ready(GuestProgress::Waiting(Box::new(Self { parts, next: next + 1 }), access)))
    }
}

impl GuestProgram for Writer {
    fn start(&self, _: GuestCall, access: GuestAccess) -> BoxFuture<GuestProgress> {
        self.write_next(access)
    }
}

impl WaitingGuest for Writer {
    fn resume(self: Box<Self>, ended: EndedOperation, access: GuestAccess) -> BoxFuture<GuestProgress> {
        if ended.result.is_ok() && self.next < self.parts {
            return self.write_next(access);
        }
        let end = ended.result.map(|answer| GuestReply { answer: Ok(answer), ..reply(None) });
        Box::pin(ready(GuestProgress::Ended(end, access)))
    }
}

/// An acknowledged object has all its parts, whichever part fails.
pub(super) fn check_uploads(rng: &mut Rng) {
    let (mut node, mut registry, parts) = (LoneNode::new(), Registry::new(), 2 + rng.below(3) as u8);
    let schema: TypeSchema = serde_json::from_str(SCHEMA).expect("the schema is valid");
    let of = describe("album", schema, Arc::new(Writer { parts, next: 0 }));
    registry.add(of).expect("the registry is empty");
    node.deploy(registry);
    let content: Vec<u8> = (0..parts).collect();
    let whole = (blake3::hash(&content).to_hex().to_string(), u64::from(parts));
    for failing in (0..u64::from(parts)).map(Some).chain([None]) {
        node.probe().spared_parts = failing;
        match node.call("write", codec::encode_no_arguments()) {
            Ok(answer) => {
                let object: Attachment = codec::decode(&answer).expect("the answer is an attachment");
                assert_eq!(
                    (object.id, object.bytes),
                    whole,
                    "the object after a failure of part {failing:?}"
                );
            }
            Err(failure) => assert!(failing.is_some(), "an upload without faults fails: {failure}"),
        }
    }
}
