//! Runs the handlers of one actor type of a module.

use std::collections::BTreeMap;
use std::future::ready;
use std::sync::Arc;

use gritmesh_actor::{EndedOperation, GuestAccess, GuestCall, GuestProgram, GuestProgress, WaitingGuest};
use gritmesh_runtime::{BoxFuture, Failure, FailureCode};

use crate::frames;
use crate::imports::BYTES_PER_POINT;
use crate::instances::{CountedSandbox, Instances};
use crate::pace::Pace;
use crate::sandbox::{Entry, PartEnd};
use crate::settings::HandlerLimits;
use crate::threads::{ComputeThreads, Part};
use crate::waiting_memory::{HeldMemory, WaitingMemory};

/// Runs the handlers of one actor type in instances of its module.
pub(crate) struct TypeProgram {
    pub(crate) module: Arc<RunningModule>,
    /// The version of the type.
    pub(crate) version: u32,
    pub(crate) limits: HandlerLimits,
    /// How quick the latest runs of each method were.
    pub(crate) paces: BTreeMap<String, Arc<Pace>>,
}

/// What all types of a module share.
pub(crate) struct RunningModule {
    pub(crate) instances: Instances,
    pub(crate) threads: ComputeThreads,
    pub(crate) waiting: WaitingMemory,
}

impl GuestProgram for TypeProgram {
    fn start(&self, call: GuestCall, access: GuestAccess) -> BoxFuture<GuestProgress> {
        let (module, version, limits) = (Arc::clone(&self.module), self.version, self.limits);
        let pace = self.paces.get(call.method).cloned().unwrap_or_default();
        let part = {
            let pace = Arc::clone(&pace);
            move |admitted: Result<(), Failure>| {
                let tenant = access.address().tenant();
                let sandbox =
                    match admitted.and_then(|()| module.instances.take(tenant, call.is_query, limits)) {
                        Ok(sandbox) => sandbox,
                        Err(failure) => return GuestProgress::Ended(Err(failure), access),
                    };
                let frame = frames::invocation(&call, &access, version);
                let (points, is_query) = (limits.points, call.is_query);
                let handler = RunningHandler { sandbox, module, pace, points, is_query, held: None };
                handler.compute(Entry::Handle, &frame, access)
            }
        };
        run(&self.module.threads, &pace, Box::new(part))
    }
}

/// A handler with its instance. The handler runs in parts, and waits for an operation between two parts.
struct RunningHandler {
    sandbox: CountedSandbox,
    module: Arc<RunningModule>,
    pace: Arc<Pace>,
    /// The points that are left for all further parts.
    points: u64,
    is_query: bool,
    /// While the handler waits, this counts its memory towards the limit for all waiting handlers.
    held: Option<HeldMemory>,
}

impl RunningHandler {
    fn compute(mut self, entry: Entry, frame: &[u8], access: GuestAccess) -> GuestProgress {
        self.held = None;
        // Copying the result of an operation costs as much per byte as copying the result of an import.
        let price = if matches!(entry, Entry::Resume) { frame.len() as u64 / BYTES_PER_POINT } else { 0 };
        let points = self.points.saturating_sub(price);
        let PartEnd { frame, access, points } = self.sandbox.sandbox.run(entry, frame, access, points);
        let used = self.points - points.min(self.points);
        access.add_cost(used);
        self.pace.record(used + self.sandbox.sandbox.take_creation_points());
        self.points = points;
        match frame {
            Ok(None) => match self.module.waiting.hold(self.sandbox.sandbox.held_bytes()) {
                Ok(held) => {
                    self.held = Some(held);
                    GuestProgress::Waiting(Box::new(self), access)
                }
                Err(failure) => GuestProgress::Ended(Err(failure), access),
            },
            Ok(Some(frame)) => {
                let reply = frames::reply(&frame);
                // An instance that has run a query, or that has failed, is dropped.
                if !self.is_query && reply.is_ok() {
                    self.module.instances.give_back(self.sandbox);
                }
                GuestProgress::Ended(reply, access)
            }
            Err(failure) => GuestProgress::Ended(Err(failure), access),
        }
    }
}

impl WaitingGuest for RunningHandler {
    fn resume(self: Box<Self>, ended: EndedOperation, access: GuestAccess) -> BoxFuture<GuestProgress> {
        let (threads, pace) = (self.module.threads.clone(), Arc::clone(&self.pace));
        let part = move |admitted: Result<(), Failure>| {
            if let Err(failure) = admitted {
                // The handler has already run in part. So the code becomes `Unknown`, which means "may have run".
                let failure = Failure { code: FailureCode::Unknown, ..failure };
                return GuestProgress::Ended(Err(failure), access);
            }
            let frame = frames::resume(ended.number, &ended.result, &access);
            self.compute(Entry::Resume, &frame, access)
        };
        run(&threads, &pace, Box::new(part))
    }
}

/// Runs a part of a handler: on the calling thread if the method is quick, otherwise on a compute thread.
fn run(threads: &ComputeThreads, pace: &Pace, part: Part) -> BoxFuture<GuestProgress> {
    match pace.is_quick() {
        true => Box::pin(ready(part(Ok(())))),
        false => threads.run(part),
    }
}
