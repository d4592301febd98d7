//! Slots: the numbers that identify an engine's calls to other nodes. An answer contains the slot of its call.

const INDEX_BITS: u32 = 24;
const GENERATION_BITS: u32 = 32;

/// The slot of a call: its engine, the index of its entry among the calls in flight, and the generation of that entry.
pub(crate) const fn slot(engine: u8, generation: u32, index: u32) -> u64 {
    (engine as u64) << (INDEX_BITS + GENERATION_BITS) | (generation as u64) << INDEX_BITS | index as u64
}

pub(super) const fn index_of(slot: u64) -> usize {
    (slot & ((1 << INDEX_BITS) - 1)) as usize
}

pub(super) const fn generation_of(slot: u64) -> u32 {
    (slot >> INDEX_BITS) as u32
}

/// The index of the engine that owns a slot.
pub(crate) const fn engine_of(slot: u64) -> u8 {
    (slot >> (INDEX_BITS + GENERATION_BITS)) as u8
}
