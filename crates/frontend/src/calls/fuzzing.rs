//! For fuzz targets: the texts that calls read.

use tonic::metadata::{Ascii, MetadataMap, MetadataValue};

use super::{CallTiming, pages};
use crate::error::CallError;
use crate::options::FrontendOptions;

pub(crate) fn decode_page_token(token: &str) -> Result<Option<String>, CallError> {
    pages::decode_token(token)
}

/// Reads a page token. One that is taken must be the token of its name.
pub(crate) fn check_page_token(token: &str) -> bool {
    let Ok(Some(name)) = pages::decode_token(token) else { return false };
    assert_eq!(pages::encode_token(&name), token.to_ascii_lowercase());
    true
}

/// Reads a time-out as gRPC sends it.
pub(crate) fn check_grpc_timeout(text: &str) -> bool {
    let Ok(value) = MetadataValue::<Ascii>::try_from(text) else { return false };
    let mut metadata = MetadataMap::new();
    metadata.insert("grpc-timeout", value);
    let time = CallTiming::from_metadata(&metadata, &FrontendOptions::default());
    assert!(time.deadline() <= time.wait_deadline());
    time.has_client_deadline()
}
