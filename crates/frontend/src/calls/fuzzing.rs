//! Fuzzing entry points for the string parsers that calls use.

use tonic::metadata::{Ascii, MetadataMap, MetadataValue};

use crate::calls::context::CallTiming;
use crate::calls::listing::pages;
use crate::error::CallError;
use crate::options::FrontendOptions;

pub(crate) fn decode_page_token(token: &str) -> Result<Option<String>, CallError> {
    pages::decode_token(token)
}

/// Decodes a page token, and asserts that a valid one round-trips.
pub(crate) fn check_page_token(token: &str) -> bool {
    let Ok(Some(name)) = pages::decode_token(token) else { return false };
    assert_eq!(pages::encode_token(&name), token.to_ascii_lowercase());
    true
}

/// Parses a `grpc-timeout` value, and asserts that the resulting deadlines are consistent.
pub(crate) fn check_grpc_timeout(text: &str) -> bool {
    let Ok(value) = MetadataValue::<Ascii>::try_from(text) else { return false };
    let mut metadata = MetadataMap::new();
    metadata.insert("grpc-timeout", value);
    let time = CallTiming::from_metadata(&metadata, &FrontendOptions::default());
    assert!(time.deadline() <= time.wait_deadline());
    time.has_client_deadline()
}
