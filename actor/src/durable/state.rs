//! The state of an actor in memory, and how a durable actor loads and saves it.

mod migrate;

use std::sync::Arc;

use gritmesh_runtime::{Failure, FailureCode};

use crate::activation::host::collection::{Collection, Flushed};
use crate::activation::host::objects::ATTACHMENTS;
use crate::activation::host::persistence::{DedupResult, OnCommit, Persistence};
use crate::activation::host::step::{Draft, Outgoing, STATE_BYTES_MAX};
use crate::activation::pending_commits::PendingCommits;
use crate::activation::reminder_info::ReminderInfo;
use crate::call::codec::header;
use crate::call::invocation_source::InvocationSource;
use crate::durable::contents::StoredCollection;
use crate::durable::erased_state::{ErasedCodec, ErasedState, TypedState, encode_fields};
use crate::durable::first_failure::FirstFailure;
use crate::durable::large_blob::{BlobWatch, ChangedBlobs, Watched, allow_stored_without_key};
use crate::durable::recent_refusals::RecentRefusals;
use crate::durable::state_codec::{CollectionInfo, StateCodec, mismatch};
use crate::durable::value_codec::ValueCodec;
use crate::durable::version::Version;

/// The state of an actor, which its activation gives to one turn at a time. While a handler of a durable
/// actor runs, its [`TurnContext`](crate::durable::turn_context::TurnContext) holds the [`DurableState`].
pub(crate) struct StateCell<A> {
    pub(crate) state: A,
    durable: Option<Box<DurableState>>,
}

impl<A> StateCell<A> {
    /// The state of a volatile actor.
    pub(crate) const fn volatile(state: A) -> Self {
        Self { state, durable: None }
    }

    /// Loads the state of a durable actor as of its newest step.
    pub(crate) fn load(
        codec: &StateCodec<A>,
        persistence: Box<dyn Persistence>,
        commits: Arc<PendingCommits>,
    ) -> Result<Self, Failure> {
        let mut durable = DurableState {
            persistence,
            commits,
            initial: None,
            has_unknown: false,
            may_have_removed: !codec.removed().is_empty(),
            oldest_value: codec.version().number,
            next_value: (0, Vec::new()),
            saves: 0,
            refusals: RecentRefusals::default(),
            failure: FirstFailure::shared(),
        };
        let mut state = durable.restore(codec)?;
        durable.finish_load(codec, &mut TypedState { codec, state: &mut state })?;
        Ok(Self { state, durable: Some(Box::new(durable)) })
    }

    /// Reads the state from the read-only view that `DurableState::snapshot` returns. `None` if it cannot be read.
    pub(crate) fn of_snapshot(codec: &StateCodec<A>, snapshot: DurableState) -> Option<Self> {
        let state = snapshot.restore(codec).ok()?;
        Some(Self { state, durable: Some(Box::new(snapshot)) })
    }

    /// The pending commits of a durable actor between two turns.
    pub(crate) fn commits(&self) -> &PendingCommits {
        &self.durable.as_ref().expect("the `DurableState` is there between two turns").commits
    }

    /// The [`DurableState`] of a durable actor between two turns.
    pub(crate) fn durable(&mut self) -> &mut DurableState {
        self.durable.as_mut().expect("the `DurableState` is there between two turns")
    }

    /// Takes the [`DurableState`] out before a handler runs.
    pub(crate) fn take_durable(&mut self) -> Box<DurableState> {
        self.durable.take().expect("the `DurableState` is there between two turns")
    }

    /// Puts the [`DurableState`] back after the handler has ended.
    pub(crate) fn put_durable(&mut self, durable: Box<DurableState>) {
        self.durable = Some(durable);
    }
}

/// Reads and writes the stored state of a durable actor. Also holds the data that a turn needs to detect changes.
pub(crate) struct DurableState {
    persistence: Box<dyn Persistence>,
    commits: Arc<PendingCommits>,
    /// The encoded initial state, if the plain fields were never stored. While the plain fields equal this value, a
    /// step need not store them. `None` if `Default` fills a collection: only stored fields keep it from doing so again.
    initial: Option<Vec<u8>>,
    /// Whether a newer build wrote plain fields that this build does not know. Each step preserves them.
    has_unknown: bool,
    /// Whether the store may still have a collection that this build has declared as removed.
    may_have_removed: bool,
    /// The oldest version that may have written a value in a collection. It is the version of this build if no
    /// value needs a migration.
    oldest_value: u32,
    /// Where the migration of the values continues: the index of the collection, and a key in it.
    next_value: (usize, Vec<u8>),
    /// How often this activation has saved its state.
    saves: u64,
    pub(super) refusals: RecentRefusals,
    /// The first store failure during the handler, even if the handler ignored the error.
    pub(super) failure: FirstFailure,
}

/// The changes of a turn that have to be written.
#[derive(Default)]
pub(crate) struct StateChanges {
    pub(crate) state: Option<Vec<u8>>,
    pub(crate) collections: Vec<(&'static str, Flushed)>,
    /// The large blobs in the parts of the state that have changed.
    pub(crate) blobs: Vec<ChangedBlobs>,
}

/// Why a state cannot be saved.
pub(crate) enum SaveError {
    /// The state exceeds a limit, or contains a large blob that is not attached to this actor. A retry would fail
    /// again, so the turn is refused.
    Refused(Failure),
    /// The store failed, and the turn is rolled back.
    Store(Failure),
    /// Application code failed, which is a bug in the application.
    Code(String),
}

impl DurableState {
    /// The pending commits of the activation.
    pub(crate) const fn commits(&self) -> &Arc<PendingCommits> {
        &self.commits
    }

    /// The failure that calls to a paused method get. `None` if no operator has paused the method.
    pub(crate) fn why_paused(&self, method: &str) -> Option<Failure> {
        self.persistence.why_paused(method)
    }

    /// Checks whether a call or message was processed before.
    pub(crate) fn deduplicate(&mut self, origin: &InvocationSource) -> DedupResult {
        self.persistence.deduplicate(origin)
    }

    /// The reason why the store would refuse a step with these messages now.
    pub(crate) fn refusal(&mut self, origin: &InvocationSource, sends: &[Outgoing]) -> Option<Failure> {
        self.persistence.refusal(origin, sends)
    }

    /// The reason why the message or reminder cannot become a dead letter now.
    pub(crate) fn why_no_letter(&mut self, origin: &InvocationSource) -> Option<Failure> {
        self.persistence.why_no_letter(origin)
    }

    /// The reminders that are set.
    pub(crate) fn reminders(&self) -> Vec<ReminderInfo> {
        self.persistence.reminders()
    }

    /// Access to the data after the newest step, for queries that run while a handler waits. `None` if the
    /// store does not support it.
    pub(crate) fn snapshot(&self) -> Option<Self> {
        Some(Self {
            persistence: self.persistence.snapshot()?,
            commits: Arc::clone(&self.commits),
            initial: None,
            has_unknown: false,
            may_have_removed: false,
            oldest_value: self.oldest_value,
            next_value: (0, Vec::new()),
            saves: 0,
            refusals: RecentRefusals::default(),
            failure: FirstFailure::shared(),
        })
    }

    /// Opens a collection that is not a field of the actor's type.
    pub(crate) fn collection(&self, name: &str) -> Result<Box<dyn Collection>, Failure> {
        self.persistence.read(name)
    }

    /// Makes the next step, if there is one, and calls `on_commit` when all steps so far are committed.
    pub(crate) fn commit(&mut self, step: Option<Draft>, on_commit: OnCommit) {
        self.persistence.commit(step, on_commit);
    }

    /// Reads the state as of the newest step.
    pub(crate) fn restore<A>(&self, codec: &StateCodec<A>) -> Result<A, Failure> {
        let stored = self.persistence.load();
        let mut state = codec.decode(stored.as_deref())?;
        self.attach(codec, &mut TypedState { codec, state: &mut state }, stored.as_deref())?;
        Ok(state)
    }

    /// Attaches the collections of a decoded state to the store.
    fn attach(
        &self,
        codec: &dyn ErasedCodec,
        state: &mut dyn ErasedState,
        stored: Option<&[u8]>,
    ) -> Result<(), Failure> {
        if let Some(stored) = stored {
            migrate::remove_initial_entries(codec, state, stored)?;
            self.check_migrated_entries(codec, state, stored)?;
        }
        state.visit(&mut |collection, contents| {
            contents.attach(self.open(codec, collection, stored)?);
            contents.saves = Some(self.saves);
            Ok(())
        })
    }

    /// Notes what later steps must know about the state that was just read.
    fn finish_load(&mut self, codec: &dyn ErasedCodec, state: &mut dyn ErasedState) -> Result<(), Failure> {
        match self.persistence.load() {
            Some(stored) => {
                self.has_unknown = !codec.unknown(&stored).is_empty();
                let (version, _) = Version::take(&stored);
                if codec.migrates_values() || version.oldest_value < version.number {
                    self.oldest_value = version.oldest_value.min(codec.version().number);
                }
            }
            None => {
                if codec.migrates_values() {
                    // No plain fields are stored, so no version is stored either. The collections may still contain
                    // values: a build without a version omits plain fields that have their initial values. Such
                    // collection values count as version 0.
                    state.visit(&mut |collection, _| {
                        if !self.open(codec, collection, None)?.stored.is_empty() {
                            self.oldest_value = 0;
                        }
                        Ok(())
                    })?;
                    // The state of a described type has only the collections that a handler has used.
                    for collection in codec.guest_collections() {
                        if !self.open_untyped(*collection)?.stored.is_empty() {
                            self.oldest_value = 0;
                        }
                    }
                }
                let initial = encode_fields(state, self.oldest_value);
                let initial = initial.map_err(|reason| mismatch(&reason))?;
                self.initial = codec.initial_collections(1).is_empty().then_some(initial);
            }
        }
        Ok(())
    }

    /// Opens a collection. `fields` are the stored plain fields.
    fn open(
        &self,
        codec: &dyn ErasedCodec,
        collection: CollectionInfo,
        fields: Option<&[u8]>,
    ) -> Result<StoredCollection, Failure> {
        self.open_with(codec.values_of(collection, fields), collection)
    }

    /// Opens a collection whose values have no known type.
    pub(crate) fn open_untyped(&self, collection: CollectionInfo) -> Result<StoredCollection, Failure> {
        self.open_with(ValueCodec::default(), collection)
    }

    /// Opens a collection by the name that holds its entries in the store. A renamed collection keeps its former name
    /// in the store, because an older build may still use that name.
    fn open_with(&self, values: ValueCodec, collection: CollectionInfo) -> Result<StoredCollection, Failure> {
        let mut name = collection.name();
        let mut stored = self.persistence.read(name)?;
        for other_name in &collection.names[1..] {
            let other = self.persistence.read(other_name)?;
            if other.is_empty() {
                continue;
            }
            if !stored.is_empty() {
                let detail = format!(
                    "one collection is stored as `{name}` and as `{other_name}`: declare a collection for each of \
                     these names"
                );
                return Err(mismatch(&detail));
            }
            (name, stored) = (*other_name, other);
        }
        let watched = match collection.has_values {
            false => Watched::Nothing,
            true if self.persistence.read(ATTACHMENTS)?.is_empty() => Watched::Additions,
            true => Watched::Everything,
        };
        Ok(StoredCollection {
            name,
            stored,
            values,
            blobs: BlobWatch::new(watched),
            failure: self.failure.clone(),
        })
    }

    /// Encodes the plain fields, together with the stored ones that this build does not know.
    fn encode(
        &self,
        codec: &dyn ErasedCodec,
        state: &mut dyn ErasedState,
        stored: Option<&[u8]>,
    ) -> Result<Vec<u8>, SaveError> {
        let encoded = encode_fields(state, self.oldest_value).map_err(SaveError::Code)?;
        Ok(match stored.filter(|_| self.has_unknown) {
            Some(stored) => codec.unknown(stored).add_to(encoded),
            None => encoded,
        })
    }

    /// Refuses a collection that has missed a save, for example in a `#[serde(skip)]` field. The store has replaced its
    /// entries since.
    fn count_save(&mut self, state: &mut dyn ErasedState) -> Result<(), SaveError> {
        let (before, mut has_missed) = (self.saves, false);
        self.saves += 1;
        let _never_fails = state.visit(&mut |_, contents| {
            has_missed |= contents.saves.replace(before + 1).is_some_and(|saves| saves != before);
            Ok(())
        });
        let reason = "a collection that an earlier step has replaced cannot return: copy its entries";
        if has_missed { Err(SaveError::Code(reason.to_owned())) } else { Ok(()) }
    }

    /// Returns the differences between the state and the newest step.
    pub(crate) fn save<A>(
        &mut self,
        codec: &StateCodec<A>,
        state: &mut A,
    ) -> Result<StateChanges, SaveError> {
        self.save_erased(codec, &mut TypedState { codec, state })
    }

    fn save_erased(
        &mut self,
        codec: &dyn ErasedCodec,
        state: &mut dyn ErasedState,
    ) -> Result<StateChanges, SaveError> {
        // Collections must be flushed first. If a handler has assigned a new collection to a field, the flush
        // attaches it to the store, and serde can encode only attached collections.
        let (mut collections, mut blobs) = (Vec::new(), Vec::new());
        let stored = self.persistence.load();
        self.count_save(state)?;
        let flushed = state.visit(&mut |collection, contents| {
            let open = || self.open(codec, collection, stored.as_deref());
            collections.extend(contents.flush(collection.names, &open)?);
            blobs.extend(contents.take_blobs());
            Ok(())
        });
        flushed.map_err(SaveError::Store)?;
        for collection in self.removed_collections(codec, state).map_err(SaveError::Store)? {
            collections.push((collection, Flushed::default()));
            blobs.push(ChangedBlobs { collection, is_complete: true, ..ChangedBlobs::default() });
        }
        let encoded = self.encode(codec, state, stored.as_deref())?;
        if encoded.len() > STATE_BYTES_MAX {
            let detail = format!(
                "the actor's plain fields have {} bytes, more than {STATE_BYTES_MAX}: move the data that grows into a \
                 `Map`, `List`, `Value` or `Blob`",
                encoded.len()
            );
            return Err(SaveError::Refused(Failure::new(FailureCode::TooLarge, detail)));
        }
        if stored.is_some() {
            self.initial = None;
        }
        let known = stored.as_deref().or(self.initial.as_deref());
        // A state that still has its initial value is stored with the first change of a collection, if it says anything.
        // A later build may have other defaults, and migrates only a stored state. Older builds must see the version. If a
        // collection is emptied, the state shows that the actor is not new, so that `Default` does not fill it again.
        let has_fields = header(&encoded).is_none_or(|(fields, _)| fields > 0);
        let needs_fields = stored.is_none()
            && collections
                .iter()
                .any(|(_, flushed)| has_fields || codec.version().number > 0 || flushed.entries == 0);
        let state = (needs_fields || known != Some(&encoded)).then_some(encoded);
        state.as_deref().map_or(Ok(()), |state| codec.read_back(state)).map_err(SaveError::Code)?;
        blobs.extend(state.as_deref().and_then(|state| ChangedBlobs::of_fields(stored.as_deref(), state)));
        // A handler may have moved a collection to another field, so an entry may come from any changed collection.
        allow_stored_without_key(&mut blobs, stored.as_deref(), |key| {
            collections.iter().map(|(name, _)| self.collection(name)?.get(key)).collect()
        })
        .map_err(SaveError::Store)?;
        Ok(StateChanges { state, collections, blobs })
    }
}
