//! The large objects of a tested actor, in memory. Their ids differ from those on a node.

use std::collections::BTreeMap;
use std::future::ready;
use std::ops::Range;
use std::sync::Arc;

use futures::future::BoxFuture;
use gritmesh_runtime::sync::Mutex;
use gritmesh_runtime::{Failure, FailureCode};

use crate::activation::host::objects::{Attachment, ObjectAccess, ObjectDownload, ObjectUpload};

#[derive(Clone, Default)]
pub(super) struct TestObjects(Arc<Mutex<Stored>>);

#[derive(Default)]
struct Stored {
    contents: BTreeMap<String, Arc<[u8]>>,
    /// The number of attachments that actors have made in this test. The key of the next attachment is derived from
    /// this number.
    attached: u64,
}

impl TestObjects {
    /// Stores an object, and returns its id.
    pub(super) fn store(&self, content: Vec<u8>) -> String {
        let id = blake3::hash(&content).to_hex().to_string();
        self.0.lock().contents.insert(id.clone(), content.into());
        id
    }

    fn find(&self, id: &str) -> Result<Arc<[u8]>, Failure> {
        let missing = || Failure::new(FailureCode::NotFound, format!("there is no object {id}"));
        self.0.lock().contents.get(id).cloned().ok_or_else(missing)
    }
}

impl ObjectAccess for TestObjects {
    fn upload(&self) -> Result<Box<dyn ObjectUpload>, Failure> {
        Ok(Box::new(TestUpload { objects: self.clone(), content: Vec::new() }))
    }

    fn attach(&self, id: String) -> BoxFuture<'_, Result<Attachment, Failure>> {
        let attachment = self.find(&id).map(|content| {
            let mut stored = self.0.lock();
            stored.attached += 1;
            Attachment { id, bytes: content.len() as u64, key: stored.attached.to_string() }
        });
        Box::pin(ready(attachment))
    }

    fn open(&self, id: String, range: Range<u64>) -> BoxFuture<'_, Result<Box<dyn ObjectDownload>, Failure>> {
        let download = self.find(&id).map(|content| {
            let within = |at: u64| usize::try_from(at).unwrap_or(usize::MAX).min(content.len());
            let bytes = content.get(within(range.start)..within(range.end)).unwrap_or_default().to_vec();
            Box::new(TestDownload(bytes)) as Box<dyn ObjectDownload>
        });
        Box::pin(ready(download))
    }
}

struct TestUpload {
    objects: TestObjects,
    content: Vec<u8>,
}

impl ObjectUpload for TestUpload {
    fn push<'a>(&'a mut self, bytes: &'a [u8]) -> BoxFuture<'a, Result<(), Failure>> {
        self.content.extend_from_slice(bytes);
        Box::pin(ready(Ok(())))
    }

    fn finish(self: Box<Self>) -> BoxFuture<'static, Result<String, Failure>> {
        let Self { objects, content } = *self;
        Box::pin(ready(Ok(objects.store(content))))
    }
}

/// The bytes that are still to be read.
struct TestDownload(Vec<u8>);

impl ObjectDownload for TestDownload {
    fn read(&mut self) -> BoxFuture<'_, Result<Option<Vec<u8>>, Failure>> {
        let bytes = std::mem::take(&mut self.0);
        Box::pin(ready(Ok((!bytes.is_empty()).then_some(bytes))))
    }
}
