//! Extension fields (the "tail"): fields added to a row or command after its format was released.
//!
//! They follow the fixed fields in ascending tag order, each as a tag byte and a value. Fields with default values are
//! omitted, so existing data stays valid, and old and new builds produce the same bytes until a field is used. An
//! unknown tag is an error, because a node that skipped it would diverge from the others.

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::value::{self, DecodeError};

/// A row or command that can have extension fields. Implement it with [`tail!`].
pub(crate) trait Tail {
    /// Appends the extension fields to `out`.
    fn write_tail(&self, out: &mut Vec<u8>);

    /// Reads the value of the extension field with the given tag.
    fn read_field(&mut self, tag: u8, input: &mut &[u8]) -> Result<(), DecodeError>;

    /// Returns the format level that the extension fields require, or 0 if all have default values.
    fn tail_level(&self) -> u32;
}

/// Declares the extension fields of a type, with their tags and format levels. Each field also needs `#[serde(skip)]`.
///
/// `tail!(Acquire { 1 => label since LEVEL_LABELS, });`
///
/// A leading `..field,` includes the extension fields of a nested value, whose tags must be lower.
///
/// The second form delegates to a nested value if `self` matches one of the patterns.
macro_rules! tail {
    ($type:ty { $(..$nested:ident,)? $($tag:literal => $field:ident since $level:expr,)* }) => {
        impl $crate::codec::tail::Tail for $type {
            #[inline]
            fn write_tail(&self, _out: &mut Vec<u8>) {
                const { assert!($crate::codec::tail::are_ascending(&[$($tag),*]), "tags must ascend from 1") };
                $($crate::codec::tail::Tail::write_tail(&self.$nested, _out);)?
                $($crate::codec::tail::write_field(_out, $tag, &self.$field);)*
            }

            fn read_field(&mut self, tag: u8, _input: &mut &[u8]) -> Result<(), $crate::codec::DecodeError> {
                $(if tag == $tag {
                    return $crate::codec::tail::read_field(_input, &mut self.$field);
                })*
                Err($crate::codec::DecodeError::UnknownField(tag))
                    $(.or_else(|_| $crate::codec::tail::Tail::read_field(&mut self.$nested, tag, _input)))?
            }

            fn tail_level(&self) -> u32 {
                0_u32$(.max(if $crate::codec::tail::is_default(&self.$field) { 0 } else { $level }))*
                    $(.max($crate::codec::tail::Tail::tail_level(&self.$nested)))?
            }
        }
    };
    ($type:ty: $($pattern:pat => $part:ident),+) => {
        #[allow(unreachable_patterns)]
        impl $crate::codec::tail::Tail for $type {
            fn write_tail(&self, out: &mut Vec<u8>) {
                match self {
                    $($pattern => $crate::codec::tail::Tail::write_tail($part, out),)+
                    _ => {}
                }
            }

            fn read_field(&mut self, tag: u8, input: &mut &[u8]) -> Result<(), $crate::codec::DecodeError> {
                match self {
                    $($pattern => $crate::codec::tail::Tail::read_field($part, tag, input),)+
                    _ => Err($crate::codec::DecodeError::UnknownField(tag)),
                }
            }

            fn tail_level(&self) -> u32 {
                match self {
                    $($pattern => $crate::codec::tail::Tail::tail_level($part),)+
                    _ => 0,
                }
            }
        }
    };
}
pub(crate) use tail;

/// Replaces `#[serde(skip)]` for an extension field that the JSON of `leasehold debug log` must show. The field takes
/// no space among the fixed fields of the binary format.
pub(crate) mod text_only {
    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    pub(crate) fn serialize<T: Serialize, S: Serializer>(field: &T, to: S) -> Result<S::Ok, S::Error> {
        if to.is_human_readable() { field.serialize(to) } else { to.serialize_unit() }
    }

    pub(crate) fn deserialize<'de, T: Deserialize<'de> + Default, D: Deserializer<'de>>(
        from: D,
    ) -> Result<T, D::Error> {
        if from.is_human_readable() { T::deserialize(from) } else { Ok(T::default()) }
    }
}

pub(crate) const fn are_ascending(tags: &[u8]) -> bool {
    match tags {
        [] => true,
        [first] => *first > 0,
        [first, rest @ ..] => *first > 0 && *first < rest[0] && are_ascending(rest),
    }
}

pub(crate) fn is_default<T: Default + PartialEq>(field: &T) -> bool {
    *field == T::default()
}

#[inline]
pub(crate) fn write_field<T: Default + PartialEq + Serialize>(out: &mut Vec<u8>, tag: u8, field: &T) {
    if !is_default(field) {
        value::encode_into(out, &(tag, field));
    }
}

pub(crate) fn read_field<T>(input: &mut &[u8], field: &mut T) -> Result<(), DecodeError>
where
    T: Default + PartialEq + DeserializeOwned,
{
    *field = value::decode_prefix(input)?;
    if is_default(field) { Err(DecodeError::Malformed("default value was not omitted".into())) } else { Ok(()) }
}

/// Encodes the fixed fields, followed by the extension fields.
pub(crate) fn encode<T: Serialize + Tail>(value: &T) -> Vec<u8> {
    let mut out = value::encode(value);
    value.write_tail(&mut out);
    out
}

/// Decodes what [`encode`] wrote.
pub(crate) fn decode<T: DeserializeOwned + Tail>(bytes: &[u8]) -> Result<T, DecodeError> {
    let mut input = value::strip_version(bytes, value::VALUE_BYTES_MAX + 1)?;
    // A command is large. Unwrapping the result and wrapping it again would copy it twice.
    let mut decoded: Result<T, _> = value::decode_prefix(&mut input);
    if let (Ok(value), false) = (&mut decoded, input.is_empty()) {
        read_tail(value, input)?;
    }
    decoded
}

fn read_tail(value: &mut impl Tail, mut input: &[u8]) -> Result<(), DecodeError> {
    let mut last = 0;
    while let Some((&tag, rest)) = input.split_first() {
        if tag <= last {
            return Err(DecodeError::TrailingBytes(input.len()));
        }
        (last, input) = (tag, rest);
        value.read_field(tag, &mut input)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use serde::Deserialize;

    use super::*;

    #[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
    struct TestRow {
        fixed: u8,
        #[serde(skip)]
        text: String,
        #[serde(skip)]
        number: u64,
    }

    tail!(TestRow { 1 => text since 5, 3 => number since 6, });

    #[test]
    fn only_non_default_fields_are_written_and_raise_tail_level() {
        let row = |text: &str, number| TestRow { fixed: 9, text: text.into(), number };
        for (row, bytes, level) in [
            (row("", 0), &[2, 9][..], 0),
            (row("a", 0), &[2, 9, 1, 1, b'a'], 5),
            (row("", 7), &[2, 9, 3, 7], 6),
            (row("a", 7), &[2, 9, 1, 1, b'a', 3, 7], 6),
        ] {
            assert_eq!((encode(&row).as_slice(), row.tail_level()), (bytes, level));
            assert_eq!(decode(bytes), Ok(row));
        }
    }

    #[test]
    fn non_canonical_or_unknown_tail_is_rejected() {
        let error = |tail: &[u8]| decode::<TestRow>(&[&[2, 9], tail].concat()).unwrap_err();
        assert_eq!(error(&[2, 7]), DecodeError::UnknownField(2));
        assert_eq!(error(&[3, 7, 3, 7]), DecodeError::TrailingBytes(2), "twice");
        assert_eq!(error(&[3, 7, 1, 1, b'a']), DecodeError::TrailingBytes(3), "out of order");
        assert!(matches!(error(&[3, 0]), DecodeError::Malformed(_)), "a default");
        assert!(matches!(error(&[1, 2, b'a']), DecodeError::Malformed(_)), "truncated");
    }
}
