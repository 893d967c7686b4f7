//! Builds the responses of the fake.

/// A struct literal for a `#[non_exhaustive]` message, which Rust allows only in the crate that defines the message.
/// The other fields have their defaults, or come from `..base`, which is evaluated first.
macro_rules! response {
    (@value $field:ident) => { $field };
    (@value $field:ident $value:expr) => { $value };
    ($type:ty { $($field:ident $(: $value:expr)?,)+ ..$base:expr }) => {{
        let mut message: $type = $base;
        $(message.$field = response!(@value $field $($value)?);)+
        message
    }};
    ($type:ty { $($field:ident $(: $value:expr)?),+ $(,)? }) => {
        response!($type { $($field $(: $value)?,)+ ..<$type>::default() })
    };
}

pub(super) use response;
