//! Encodes the exit status of [`crate::Release`] and [`crate::EndHold`] (M125).

use super::tail::Tail;
use super::value::{self, DecodeError};
use crate::{LEVEL_EXIT_STATUS, LEVEL_REPORTED_SUCCESS};

const TAG: u8 = 1;

/// Returns the lowest format level at which a release can carry this exit status.
#[must_use]
pub fn exit_status_level(exit_status: i32) -> u32 {
    if exit_status == 0 { LEVEL_REPORTED_SUCCESS } else { LEVEL_EXIT_STATUS }
}

/// `tail!` cannot declare this field: it is stored as a plain number, whose level depends on its value.
impl Tail for Option<i32> {
    #[inline]
    fn write_tail(&self, out: &mut Vec<u8>) {
        if let Some(exit_status) = self {
            value::encode_into(out, &(TAG, exit_status));
        }
    }

    fn read_field(&mut self, tag: u8, input: &mut &[u8]) -> Result<(), DecodeError> {
        if tag != TAG {
            return Err(DecodeError::UnknownField(tag));
        }
        *self = Some(value::decode_prefix(input)?);
        Ok(())
    }

    fn tail_level(&self) -> u32 {
        self.map_or(0, exit_status_level)
    }
}
