//! Turns fuzzer input into structured choices. Once the input is exhausted, every choice selects the first option.

/// Reads choices from a byte string.
pub struct Choices<'a>(&'a [u8]);

impl<'a> Choices<'a> {
    pub fn new(bytes: &'a [u8]) -> Self {
        Self(bytes)
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn next_byte(&mut self) -> u8 {
        let Some((first, rest)) = self.0.split_first() else { return 0 };
        self.0 = rest;
        *first
    }

    /// Returns a value in `0..bound`.
    pub fn byte_below(&mut self, bound: u8) -> u8 {
        self.next_byte() % bound
    }

    /// Returns true for about one in `n` byte values. A zero byte yields false.
    pub fn one_in(&mut self, n: u8) -> bool {
        self.byte_below(n) == n - 1
    }

    pub fn pick<T: Copy>(&mut self, options: &[T]) -> T {
        options[usize::from(self.next_byte()) % options.len()]
    }

    /// Consumes up to `bound` bytes.
    pub fn take(&mut self, bound: usize) -> &'a [u8] {
        let (head, tail) = self.0.split_at(bound.min(self.0.len()));
        self.0 = tail;
        head
    }

    pub fn take_rest(&mut self) -> &'a [u8] {
        std::mem::take(&mut self.0)
    }

    /// Returns a number that is usually within `typical`, sometimes a boundary value, and sometimes arbitrary.
    pub fn next_u64(&mut self, typical: std::ops::RangeInclusive<u64>) -> u64 {
        match self.byte_below(16) {
            0..=12 => {
                let (low, high) = typical.into_inner();
                let offset = u64::from(u16::from_le_bytes([self.next_byte(), self.next_byte()]));
                low + offset % (high - low).saturating_add(1).max(1)
            }
            13 => self.pick(&[0, 1, u64::MAX, u64::MAX - 1, 1 << 63, u64::from(u32::MAX), 1 << 53]),
            _ => {
                let mut bytes = [0; 8];
                let taken = self.take(8);
                bytes[..taken.len()].copy_from_slice(taken);
                u64::from_le_bytes(bytes)
            }
        }
    }

    pub fn next_u32(&mut self, typical: std::ops::RangeInclusive<u64>) -> u32 {
        u32::try_from(self.next_u64(typical)).unwrap_or(u32::MAX)
    }
}
