//! A step: the change of an actor by one message, call or reminder.

use std::sync::Arc;

use gritmesh_runtime::{ActorAddress, UnixTime};

use crate::archive;
use crate::error::ObjectError;
use crate::headers::check_name;
use crate::id::{ObjectId, ObjectKind};

use record::{ArchivedStepRecord, BUILD, INBOX, JOURNAL, OUTBOX, PREVIOUS, StepRecord};

/// One step of an actor.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Step {
    /// The previous step; `None` for the first one.
    pub previous: Option<ObjectId>,
    /// The step's number in the chain, from 1.
    pub number: u64,
    /// The actor that made the step.
    pub actor: ActorAddress,
    /// The root of the map from each sender to its last message that this actor processed.
    pub inbox: Option<ObjectId>,
    /// The root of the map from each receiver to the last message that this actor sent to it.
    pub outbox: Option<ObjectId>,
    /// The core: the tree with the actor's whole state.
    pub core: ObjectId,
    /// The deployed build whose code ran. `None` if the code belonged to the node itself. A build's id has the
    /// form of an object id, but names no object.
    pub build: Option<ObjectId>,
    /// The shard's epoch at which the step was made.
    pub epoch: u64,
    /// Always 0. The field is reserved for consistent snapshots of a whole cluster, which do not exist yet.
    pub snapshot_epoch: u64,
    /// The start time of the handler.
    pub time: UnixTime,
    /// The method whose handler has made the step.
    pub method: String,
    /// The blob with the answers to the handler's own calls, in order. No node records them yet.
    pub journal: Option<ObjectId>,
    /// The points that deployed code used for the handler. 0 if the code belonged to the node itself.
    pub cost: u64,
}

impl Step {
    /// The canonical encoding.
    pub fn encode(&self) -> Arc<[u8]> {
        let mut present = 0;
        let mut ids = Vec::with_capacity(6);
        let optional = [
            (PREVIOUS, self.previous),
            (INBOX, self.inbox),
            (OUTBOX, self.outbox),
            (BUILD, self.build),
            (JOURNAL, self.journal),
        ];
        ids.push(*self.core.as_bytes());
        for (bit, id) in optional {
            if let Some(id) = id {
                present |= bit;
                ids.push(*id.as_bytes());
            }
        }
        let record = StepRecord {
            number: self.number,
            epoch: self.epoch,
            snapshot_epoch: self.snapshot_epoch,
            time_unix_ms: self.time.0,
            cost: self.cost,
            present,
            ids: &ids,
            actor: self.actor.as_key(),
            method: &self.method,
        };
        let varying = ids.len() * 32 + self.actor.as_key().len() + self.method.len();
        archive::encode(&record, size_of::<ArchivedStepRecord<'_>>() + varying)
    }

    /// The id of the step.
    pub fn id(&self) -> ObjectId {
        ObjectId::of(ObjectKind::Step, &self.encode())
    }

    /// Decodes a step from an untrusted source and checks that its encoding is canonical.
    ///
    /// # Errors
    /// If the bytes are not a step in its canonical encoding.
    pub fn decode(bytes: &[u8]) -> Result<Self, ObjectError> {
        let step = Self::view(bytes)?.to_step()?;
        if *step.encode() != *bytes {
            return Err(ObjectError::NotCanonical { kind: ObjectKind::Step });
        }
        Ok(step)
    }

    /// Accesses a step without copying. This checks lengths and texts, but not that the encoding is canonical.
    ///
    /// # Errors
    /// If the bytes are not a step.
    pub fn view(bytes: &[u8]) -> Result<StepView<'_>, ObjectError> {
        let archived: &ArchivedStepRecord<'static> = archive::access(ObjectKind::Step, bytes)?;
        let expected = 1 + archived.present.count_ones() as usize;
        if archived.present & !(PREVIOUS | INBOX | OUTBOX | BUILD | JOURNAL) != 0
            || archived.ids.len() != expected
        {
            return Err(ObjectError::Malformed { kind: ObjectKind::Step });
        }
        let view = StepView { archived };
        if view.number() == 0 || (view.number() == 1) != view.previous().is_none() {
            return Err(ObjectError::Invalid { what: "a step's number" });
        }
        check_name("a step's method", view.method())?;
        Ok(view)
    }
}

/// A step accessed in its encoded form.
#[derive(Clone, Copy)]
pub struct StepView<'a> {
    archived: &'a ArchivedStepRecord<'static>,
}

impl<'a> StepView<'a> {
    /// The previous step; `None` for the first one.
    pub fn previous(&self) -> Option<ObjectId> {
        self.optional(PREVIOUS)
    }

    /// The step's number in the chain, from 1.
    pub fn number(&self) -> u64 {
        self.archived.number.into()
    }

    /// The actor that made the step: tenant, type and id, separated by zero bytes.
    pub fn actor_key(&self) -> &'a str {
        &self.archived.actor
    }

    /// The root of the map from each sender to its last message that this actor processed.
    pub fn inbox(&self) -> Option<ObjectId> {
        self.optional(INBOX)
    }

    /// The root of the map from each receiver to the last message that this actor sent to it.
    pub fn outbox(&self) -> Option<ObjectId> {
        self.optional(OUTBOX)
    }

    /// The core: the tree with the actor's whole state.
    pub fn core(&self) -> ObjectId {
        ObjectId::from_bytes(self.archived.ids[0])
    }

    /// The deployed build whose code ran. `None` if the code belonged to the node itself.
    pub fn build(&self) -> Option<ObjectId> {
        self.optional(BUILD)
    }

    /// The shard's epoch at which the step was made.
    pub fn epoch(&self) -> u64 {
        self.archived.epoch.into()
    }

    /// Always 0. The field is reserved for consistent snapshots of a whole cluster, which do not exist yet.
    pub fn snapshot_epoch(&self) -> u64 {
        self.archived.snapshot_epoch.into()
    }

    /// The start time of the handler.
    pub fn time(&self) -> UnixTime {
        UnixTime(self.archived.time_unix_ms.into())
    }

    /// The method whose handler has made the step.
    pub fn method(&self) -> &'a str {
        &self.archived.method
    }

    /// The blob with the answers to the handler's own calls, in order. No node records them yet.
    pub fn journal(&self) -> Option<ObjectId> {
        self.optional(JOURNAL)
    }

    /// The points that deployed code used for the handler. 0 if the code belonged to the node itself.
    pub fn cost(&self) -> u64 {
        self.archived.cost.into()
    }

    /// Returns an owned copy of the step.
    ///
    /// # Errors
    /// If the actor's address is invalid.
    pub fn to_step(&self) -> Result<Step, ObjectError> {
        let actor = ActorAddress::from_key(self.actor_key());
        Ok(Step {
            previous: self.previous(),
            number: self.number(),
            actor: actor.map_err(|_| ObjectError::Invalid { what: "a step's actor" })?,
            inbox: self.inbox(),
            outbox: self.outbox(),
            core: self.core(),
            build: self.build(),
            epoch: self.epoch(),
            snapshot_epoch: self.snapshot_epoch(),
            time: self.time(),
            method: self.method().to_owned(),
            journal: self.journal(),
            cost: self.cost(),
        })
    }

    /// The optional id with the flag `bit`. Absent ids take no space. The present ids follow the core's id, in
    /// the order of their flags.
    fn optional(&self, bit: u8) -> Option<ObjectId> {
        let before = (self.archived.present & (bit - 1)).count_ones() as usize;
        (self.archived.present & bit != 0).then(|| ObjectId::from_bytes(self.archived.ids[1 + before]))
    }
}

impl std::fmt::Debug for StepView<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("StepView")
            .field("number", &self.number())
            .field("actor", &self.actor_key())
            .field("core", &self.core())
            .finish_non_exhaustive()
    }
}

mod record {
    use rkyv::with::InlineAsBox;
    use rkyv::{Archive, Serialize};

    pub(super) const PREVIOUS: u8 = 1;
    pub(super) const INBOX: u8 = 2;
    pub(super) const OUTBOX: u8 = 4;
    pub(super) const BUILD: u8 = 8;
    pub(super) const JOURNAL: u8 = 16;

    #[derive(Debug, Archive, Serialize)]
    pub(super) struct StepRecord<'a> {
        pub(super) number: u64,
        pub(super) epoch: u64,
        pub(super) snapshot_epoch: u64,
        pub(super) time_unix_ms: u64,
        pub(super) cost: u64,
        /// Flags for the optional ids that are present.
        pub(super) present: u8,
        /// The core's id, then the optional ids that are present.
        #[rkyv(with = InlineAsBox)]
        pub(super) ids: &'a [[u8; 32]],
        #[rkyv(with = InlineAsBox)]
        pub(super) actor: &'a str,
        #[rkyv(with = InlineAsBox)]
        pub(super) method: &'a str,
    }
}
