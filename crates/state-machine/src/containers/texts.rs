//! Shares the allocations of texts that many rows contain, such as owners.

use std::sync::Arc;

use super::table::hash;

/// How many texts are kept for sharing.
const KEPT: usize = 256;

#[derive(Debug, Default)]
pub(crate) struct Texts(Vec<Option<Arc<str>>>);

impl Texts {
    /// A text, in the allocation that it has already if it was used lately.
    pub(crate) fn share(&mut self, text: &str) -> Arc<str> {
        if self.0.is_empty() {
            self.0.resize(KEPT, None);
        }
        let kept = &mut self.0[hash(&text) as usize % KEPT];
        match kept {
            Some(kept) if **kept == *text => Arc::clone(kept),
            _ => Arc::clone(kept.insert(text.into())),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_text_that_is_used_again_is_the_same_allocation() {
        let mut texts = Texts::default();
        let first = texts.share("worker");
        assert!(Arc::ptr_eq(&first, &texts.share("worker")));
        for number in 0..10 * KEPT {
            assert_eq!(&*texts.share(&number.to_string()), number.to_string());
        }
        assert_eq!((&*texts.share("worker"), &*first), ("worker", "worker"));
    }
}
