//! Rows that never move. Each lies in a slot, whose number is used again once the row is removed.

/// The slot of a row, for as long as the row exists.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct SlotId(u32);

/// Slots whose memory is freed together.
const CHUNK: u32 = 512;
/// No slot.
const NONE: u32 = u32::MAX;

#[derive(Debug)]
enum Slot<T> {
    Used(T),
    /// The next free slot of the chunk.
    Free(u32),
}

#[derive(Debug)]
struct Chunk<T> {
    /// Grows to [`CHUNK`].
    slots: Vec<Slot<T>>,
    /// The first free slot.
    free: u32,
    used: u32,
}

impl<T> Default for Chunk<T> {
    fn default() -> Self {
        Self { slots: Vec::new(), free: NONE, used: 0 }
    }
}

/// See the documentation of this module.
#[derive(Debug)]
pub(crate) struct Slots<T> {
    chunks: Vec<Chunk<T>>,
    /// Chunks with free slots. The last one is filled first.
    roomy: Vec<u32>,
}

impl<T> Default for Slots<T> {
    fn default() -> Self {
        Self { chunks: Vec::new(), roomy: Vec::new() }
    }
}

const MISSING: &str = "the slot of a live row is free";

impl<T> Slots<T> {
    pub(crate) fn get(&self, SlotId(slot): SlotId) -> &T {
        match &self.chunks[(slot / CHUNK) as usize].slots[(slot % CHUNK) as usize] {
            Slot::Used(row) => row,
            Slot::Free(_) => unreachable!("{MISSING}"),
        }
    }

    /// The row that lies there now, which may be another one than before.
    pub(crate) fn peek(&self, SlotId(slot): SlotId) -> Option<&T> {
        match self.chunks.get((slot / CHUNK) as usize)?.slots.get((slot % CHUNK) as usize)? {
            Slot::Used(row) => Some(row),
            Slot::Free(_) => None,
        }
    }

    pub(crate) fn get_mut(&mut self, SlotId(slot): SlotId) -> &mut T {
        match &mut self.chunks[(slot / CHUNK) as usize].slots[(slot % CHUNK) as usize] {
            Slot::Used(row) => row,
            Slot::Free(_) => unreachable!("{MISSING}"),
        }
    }

    /// Puts a row into a free slot.
    pub(crate) fn insert(&mut self, row: T) -> SlotId {
        let at = match self.roomy.last() {
            Some(at) => *at,
            None => {
                let at = u32::try_from(self.chunks.len()).expect("a table has fewer than 2^32 rows");
                self.chunks.push(Chunk::default());
                self.roomy.push(at);
                at
            }
        };
        let chunk = &mut self.chunks[at as usize];
        chunk.used += 1;
        if chunk.used == CHUNK {
            self.roomy.pop();
        }
        let slot = chunk.free;
        if slot == NONE {
            chunk.slots.push(Slot::Used(row));
            return SlotId(at * CHUNK + chunk.slots.len() as u32 - 1);
        }
        let place = &mut chunk.slots[slot as usize];
        let Slot::Free(next) = *place else { unreachable!("a free slot holds nothing") };
        chunk.free = next;
        *place = Slot::Used(row);
        SlotId(at * CHUNK + slot)
    }

    /// Removes a row.
    pub(crate) fn remove(&mut self, SlotId(slot): SlotId) -> T {
        let at = slot / CHUNK;
        let chunk = &mut self.chunks[at as usize];
        let Slot::Used(row) = std::mem::replace(&mut chunk.slots[(slot % CHUNK) as usize], Slot::Free(chunk.free))
        else {
            unreachable!("{MISSING}")
        };
        chunk.free = slot % CHUNK;
        let was_full = chunk.used == CHUNK;
        chunk.used -= 1;
        if was_full {
            if let Some(last) = self.roomy.last().copied() {
                self.give_back(last);
            }
            self.roomy.push(at);
        } else if self.roomy.last() != Some(&at) {
            self.give_back(at);
        }
        row
    }

    /// Frees the memory of a chunk without rows. The chunk that is filled next keeps its memory.
    fn give_back(&mut self, chunk: u32) {
        let chunk = &mut self.chunks[chunk as usize];
        if chunk.used == 0 {
            *chunk = Chunk::default();
        }
    }

    /// All rows, in an order without meaning.
    pub(crate) fn into_rows(self) -> impl Iterator<Item = T> {
        self.chunks.into_iter().flat_map(|chunk| chunk.slots).filter_map(|slot| match slot {
            Slot::Used(row) => Some(row),
            Slot::Free(_) => None,
        })
    }

    /// The same without removing them.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &T> {
        (0..self.chunks.len()).filter_map(move |part| self.part(part)).flatten()
    }

    /// The rows of one chunk. None: there are fewer chunks.
    pub(crate) fn part(&self, part: usize) -> Option<impl Iterator<Item = &T>> {
        let slots = &self.chunks.get(part)?.slots;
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
    fn slots_are_used_again_and_memory_goes_back() {
        let mut slots = Slots::default();
        let numbers: Vec<SlotId> = (0..10 * CHUNK).map(|row| slots.insert(row)).collect();
        assert!(numbers.iter().zip(0..).all(|(slot, row)| *slots.get(*slot) == row));
        for (row, slot) in (0..).zip(&numbers) {
            assert_eq!(slots.remove(*slot), row);
        }
        let held: usize = slots.chunks.iter().map(|chunk| chunk.slots.capacity()).sum();
        assert!(held <= 2 * CHUNK as usize, "{held} slots are kept for nothing");
        for row in 0..10 * CHUNK {
            slots.insert(row);
        }
        assert_eq!((slots.chunks.len(), slots.iter().count()), (10, 10 * CHUNK as usize), "no slot is forgotten");
    }
}
