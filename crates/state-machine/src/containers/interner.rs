//! Interns strings that many rows contain, such as owner names.

use std::sync::Arc;

use super::table::hash;

/// Number of cached strings.
const CAPACITY: usize = 256;

#[derive(Debug, Default)]
pub(crate) struct StringInterner(Vec<Option<Arc<str>>>);

impl StringInterner {
    /// Returns `text` as an `Arc`, reusing the allocation if the same string was interned recently.
    pub(crate) fn intern(&mut self, text: &str) -> Arc<str> {
        if self.0.is_empty() {
            self.0.resize(CAPACITY, None);
        }
        let cached = &mut self.0[hash(&text) as usize % CAPACITY];
        match cached {
            Some(cached) if **cached == *text => Arc::clone(cached),
            _ => Arc::clone(cached.insert(text.into())),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repeated_string_reuses_allocation() {
        let mut interner = StringInterner::default();
        let first = interner.intern("worker");
        assert!(Arc::ptr_eq(&first, &interner.intern("worker")));
        for number in 0..10 * CAPACITY {
            assert_eq!(&*interner.intern(&number.to_string()), number.to_string());
        }
        assert_eq!((&*interner.intern("worker"), &*first), ("worker", "worker"));
    }
}
