//! A slab that gives each row a stable slot. A slot is reused after its row is removed.

/// Identifies a row's slot. Valid until the row is removed.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct SlotId(u32);

/// The number of slots in a chunk. Memory is freed one chunk at a time.
const SLOTS_PER_CHUNK: u32 = 512;
/// Terminates a free list.
const NO_SLOT: u32 = u32::MAX;

#[derive(Debug)]
enum Slot<T> {
    Used(T),
    /// Holds the index of the next free slot in the chunk.
    Free(u32),
}

#[derive(Debug)]
struct SlotChunk<T> {
    /// At most [`SLOTS_PER_CHUNK`] slots.
    slots: Vec<Slot<T>>,
    /// Head of the free list.
    first_free: u32,
    used_count: u32,
}

impl<T> Default for SlotChunk<T> {
    fn default() -> Self {
        Self { slots: Vec::new(), first_free: NO_SLOT, used_count: 0 }
    }
}

#[derive(Debug)]
pub(crate) struct Slab<T> {
    chunks: Vec<SlotChunk<T>>,
    /// Indices of the chunks that have free slots, used as a stack: the last one is filled first.
    non_full_chunks: Vec<u32>,
}

impl<T> Default for Slab<T> {
    fn default() -> Self {
        Self { chunks: Vec::new(), non_full_chunks: Vec::new() }
    }
}

const FREE_SLOT_MESSAGE: &str = "the slot of a live row is free";

impl<T> Slab<T> {
    pub(crate) fn get(&self, SlotId(slot): SlotId) -> &T {
        match &self.chunks[(slot / SLOTS_PER_CHUNK) as usize].slots[(slot % SLOTS_PER_CHUNK) as usize] {
            Slot::Used(row) => row,
            Slot::Free(_) => unreachable!("{FREE_SLOT_MESSAGE}"),
        }
    }

    /// Returns the row currently in the slot, if any. The slot may have been reused for another row.
    pub(crate) fn try_get(&self, SlotId(slot): SlotId) -> Option<&T> {
        match self.chunks.get((slot / SLOTS_PER_CHUNK) as usize)?.slots.get((slot % SLOTS_PER_CHUNK) as usize)? {
            Slot::Used(row) => Some(row),
            Slot::Free(_) => None,
        }
    }

    pub(crate) fn get_mut(&mut self, SlotId(slot): SlotId) -> &mut T {
        match &mut self.chunks[(slot / SLOTS_PER_CHUNK) as usize].slots[(slot % SLOTS_PER_CHUNK) as usize] {
            Slot::Used(row) => row,
            Slot::Free(_) => unreachable!("{FREE_SLOT_MESSAGE}"),
        }
    }

    pub(crate) fn insert(&mut self, row: T) -> SlotId {
        let chunk_index = self.non_full_chunks.last().copied().unwrap_or_else(|| {
            let chunk_index = u32::try_from(self.chunks.len()).expect("a table has fewer than 2^32 rows");
            self.chunks.push(SlotChunk::default());
            self.non_full_chunks.push(chunk_index);
            chunk_index
        });
        let chunk = &mut self.chunks[chunk_index as usize];
        chunk.used_count += 1;
        if chunk.used_count == SLOTS_PER_CHUNK {
            self.non_full_chunks.pop();
        }
        let slot = chunk.first_free;
        if slot == NO_SLOT {
            chunk.slots.push(Slot::Used(row));
            return SlotId(chunk_index * SLOTS_PER_CHUNK + chunk.slots.len() as u32 - 1);
        }
        let entry = &mut chunk.slots[slot as usize];
        let Slot::Free(next) = *entry else { unreachable!("expected a free slot") };
        chunk.first_free = next;
        *entry = Slot::Used(row);
        SlotId(chunk_index * SLOTS_PER_CHUNK + slot)
    }

    pub(crate) fn remove(&mut self, SlotId(slot): SlotId) -> T {
        let chunk_index = slot / SLOTS_PER_CHUNK;
        let chunk = &mut self.chunks[chunk_index as usize];
        let entry =
            std::mem::replace(&mut chunk.slots[(slot % SLOTS_PER_CHUNK) as usize], Slot::Free(chunk.first_free));
        let Slot::Used(row) = entry else { unreachable!("{FREE_SLOT_MESSAGE}") };
        chunk.first_free = slot % SLOTS_PER_CHUNK;
        let was_full = chunk.used_count == SLOTS_PER_CHUNK;
        chunk.used_count -= 1;
        if was_full {
            if let Some(last) = self.non_full_chunks.last().copied() {
                self.free_chunk_if_empty(last);
            }
            self.non_full_chunks.push(chunk_index);
        } else if self.non_full_chunks.last() != Some(&chunk_index) {
            self.free_chunk_if_empty(chunk_index);
        }
        row
    }

    /// Frees the memory of a chunk that has no rows. Never called for the chunk that will be filled next, which keeps
    /// its memory.
    fn free_chunk_if_empty(&mut self, chunk: u32) {
        let chunk = &mut self.chunks[chunk as usize];
        if chunk.used_count == 0 {
            *chunk = SlotChunk::default();
        }
    }

    /// Returns all rows in arbitrary order.
    pub(crate) fn into_rows(self) -> impl Iterator<Item = T> {
        self.chunks.into_iter().flat_map(|chunk| chunk.slots).filter_map(|slot| match slot {
            Slot::Used(row) => Some(row),
            Slot::Free(_) => None,
        })
    }

    /// Iterates over all rows in arbitrary order.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &T> {
        (0..self.chunks.len()).filter_map(move |chunk_index| self.iter_chunk(chunk_index)).flatten()
    }

    /// Iterates over the rows of one chunk. Returns `None` if `chunk_index` is out of range.
    pub(crate) fn iter_chunk(&self, chunk_index: usize) -> Option<impl Iterator<Item = &T>> {
        let slots = &self.chunks.get(chunk_index)?.slots;
        Some(slots.iter().filter_map(|slot| match slot {
            Slot::Used(row) => Some(row),
            Slot::Free(_) => None,
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slots_are_reused_and_empty_chunks_are_freed() {
        let mut slots = Slab::default();
        let slot_ids: Vec<SlotId> = (0..10 * SLOTS_PER_CHUNK).map(|row| slots.insert(row)).collect();
        assert!(slot_ids.iter().zip(0..).all(|(slot, row)| *slots.get(*slot) == row));
        for (row, slot) in (0..).zip(&slot_ids) {
            assert_eq!(slots.remove(*slot), row);
        }
        let capacity: usize = slots.chunks.iter().map(|chunk| chunk.slots.capacity()).sum();
        assert!(capacity <= 2 * SLOTS_PER_CHUNK as usize, "{capacity} unused slots are kept");
        for row in 0..10 * SLOTS_PER_CHUNK {
            slots.insert(row);
        }
        assert_eq!(
            (slots.chunks.len(), slots.iter().count()),
            (10, 10 * SLOTS_PER_CHUNK as usize),
            "no slot is leaked"
        );
    }
}
