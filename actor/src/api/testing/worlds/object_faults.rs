//! Large objects whose upload or download fails at a planned part.

use std::future::ready;
use std::ops::Range;
use std::sync::Arc;

use futures::future::BoxFuture;
use gritmesh_runtime::sync::Mutex;
use gritmesh_runtime::{Failure, FailureCode};

use super::faults::{FAULT, Probe};
use crate::activation::host::objects::{Attachment, ObjectAccess, ObjectDownload, ObjectUpload};

/// The size of the parts of a download.
pub(super) const PART_BYTES: usize = 3;

/// The objects of another host, whose transfers pass the probe.
pub(super) struct ProbedObjects {
    pub(super) inner: Arc<dyn ObjectAccess>,
    pub(super) probe: Arc<Mutex<Probe>>,
}

impl ObjectAccess for ProbedObjects {
    fn upload(&self) -> Result<Box<dyn ObjectUpload>, Failure> {
        Ok(Box::new(ProbedUpload { inner: self.inner.upload()?, probe: Arc::clone(&self.probe) }))
    }

    fn attach(&self, id: String) -> BoxFuture<'_, Result<Attachment, Failure>> {
        self.inner.attach(id)
    }

    fn open(&self, id: String, range: Range<u64>) -> BoxFuture<'_, Result<Box<dyn ObjectDownload>, Failure>> {
        Box::pin(async move {
            let inner = self.inner.open(id, range).await?;
            let download = ProbedDownload { inner, rest: Vec::new(), probe: Arc::clone(&self.probe) };
            Ok(Box::new(download) as Box<dyn ObjectDownload>)
        })
    }
}

struct ProbedUpload {
    inner: Box<dyn ObjectUpload>,
    probe: Arc<Mutex<Probe>>,
}

impl ObjectUpload for ProbedUpload {
    fn push<'a>(&'a mut self, bytes: &'a [u8]) -> BoxFuture<'a, Result<(), Failure>> {
        if let Err(failure) = pass_part(&self.probe) {
            return Box::pin(ready(Err(failure)));
        }
        self.inner.push(bytes)
    }

    fn finish(self: Box<Self>) -> BoxFuture<'static, Result<String, Failure>> {
        self.inner.finish()
    }
}

struct ProbedDownload {
    inner: Box<dyn ObjectDownload>,
    /// The bytes of `inner` that the reader has not got yet.
    rest: Vec<u8>,
    probe: Arc<Mutex<Probe>>,
}

impl ObjectDownload for ProbedDownload {
    fn read(&mut self) -> BoxFuture<'_, Result<Option<Vec<u8>>, Failure>> {
        Box::pin(async move {
            if self.rest.is_empty() {
                let Some(bytes) = self.inner.read().await? else { return Ok(None) };
                self.rest = bytes;
            }
            pass_part(&self.probe)?;
            let later = self.rest.split_off(PART_BYTES.min(self.rest.len()));
            Ok(Some(std::mem::replace(&mut self.rest, later)))
        })
    }
}

/// Decides whether the next part of a transfer succeeds.
fn pass_part(probe: &Mutex<Probe>) -> Result<(), Failure> {
    let mut probe = probe.lock();
    let spared = probe.spared_parts;
    probe.spared_parts = spared.and_then(|parts| parts.checked_sub(1));
    if spared == Some(0) { Err(Failure::new(FailureCode::NotDelivered, FAULT)) } else { Ok(()) }
}
