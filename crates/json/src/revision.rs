//! The text format of revisions.

use std::fmt;
use std::str::FromStr;

use leasehold_proto::v1::Revision;

/// A revision, formatted as `INDEX.ORDINAL`: a log index and the position of an event within that entry. `INDEX` alone
/// stands for the end of the entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RevisionText(pub Revision);

impl fmt::Display for RevisionText {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Revision { index, ordinal } = self.0;
        if ordinal == u32::MAX { write!(f, "{index}") } else { write!(f, "{index}.{ordinal}") }
    }
}

impl FromStr for RevisionText {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (index, ordinal) = match text.split_once('.') {
            Some((index, ordinal)) => (index, ordinal.parse().ok()),
            None => (text, Some(u32::MAX)),
        };
        match (index.parse(), ordinal) {
            (Ok(index), Some(ordinal)) => Ok(Self(Revision { index, ordinal })),
            _ => Err(format!("{text:?} is not a revision: a log index, or INDEX.ORDINAL as `watch` prints it")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn revision_round_trips_through_string() {
        for text in ["12.0", "12.7", "12"] {
            assert_eq!(text.parse::<RevisionText>().unwrap().to_string(), text);
        }
        assert_eq!("12".parse(), Ok(RevisionText(Revision { index: 12, ordinal: u32::MAX })));
        for text in ["", "a", "1.", ".1", "1.2.3", "-1"] {
            assert!(text.parse::<RevisionText>().is_err(), "{text}");
        }
    }
}
