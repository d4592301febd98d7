//! Large objects whose upload fails at a planned part.

use std::future::ready;
use std::ops::Range;
use std::sync::Arc;

use futures::future::BoxFuture;
use gritmesh_runtime::sync::Mutex;
use gritmesh_runtime::{Failure, FailureCode};

use super::faults::{FAULT, Probe};
use crate::activation::host::objects::{Attachment, ObjectAccess, ObjectDownload, ObjectUpload};

/// The objects of another host, whose uploads pass the probe.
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
        self.inner.open(id, range)
    }
}

struct ProbedUpload {
    inner: Box<dyn ObjectUpload>,
    probe: Arc<Mutex<Probe>>,
}

impl ObjectUpload for ProbedUpload {
    fn push<'a>(&'a mut self, bytes: &'a [u8]) -> BoxFuture<'a, Result<(), Failure>> {
        let spared = self.probe.lock().spared_parts;
        self.probe.lock().spared_parts = spared.and_then(|parts| parts.checked_sub(1));
        if spared == Some(0) {
            return Box::pin(ready(Err(Failure::new(FailureCode::NotDelivered, FAULT))));
        }
        self.inner.push(bytes)
    }

    fn finish(self: Box<Self>) -> BoxFuture<'static, Result<String, Failure>> {
        self.inner.finish()
    }
}
