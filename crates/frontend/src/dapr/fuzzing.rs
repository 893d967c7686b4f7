//! Fuzz targets for the Dapr API's input parsing.

use super::client::DaprClient;
use super::{body, locks};
use crate::metrics::Api;
use crate::options::{DaprStore, KeyPrefix, SEPARATOR};

/// Parses a request body and checks that the message survives a round trip through protobuf JSON.
pub(crate) fn fuzz_bodies(data: &[u8]) -> bool {
    let unlock = body::parse_unlock("store".into(), data);
    if let Ok(message) = &unlock {
        let json = serde_json::json!({ "resourceId": message.resource_id, "lockOwner": message.lock_owner });
        let reparsed = body::parse_unlock("store".into(), json.to_string().as_bytes());
        assert_eq!(reparsed.as_ref().ok(), Some(message));
    }
    let Ok(message) = body::parse_try_lock("store".into(), data) else { return unlock.is_ok() };
    let json = serde_json::json!({
        "resource_id": message.resource_id, "lock_owner": message.lock_owner,
        "expiry_in_seconds": message.expiry_in_seconds.to_string(),
    });
    assert_eq!(body::parse_try_lock("store".into(), json.to_string().as_bytes()).ok(), Some(message));
    true
}

pub(crate) fn body_seeds() -> Vec<Vec<u8>> {
    let bodies = [
        r#"{"resourceId":"r","lockOwner":"o","expiryInSeconds":15}"#,
        r#"{"resource_id":"r","lock_owner":"o","expiry_in_seconds":"1.5e1","more":{"a":[1,null]},"storeName":"x"}"#,
        r#"{"resourceId":null,"lockOwner":"\u00e9"}"#,
    ];
    bodies.into_iter().map(|body| body.as_bytes().to_vec()).collect()
}

/// Builds lock names from an app id header and a resource id, and checks that distinct pairs cannot map to the same
/// name.
pub(crate) fn fuzz_lock_names(text: &str) -> bool {
    let (app, resource) = text.split_once('\n').unwrap_or(("", text));
    let api = Api::DaprHttp;
    let header_app_id = Some(app.as_bytes().to_vec());
    let identity = crate::auth::ClientContext::new(api, None, None);
    let client = DaprClient { identity, token_app_id: None, listener_app_id: None, header_app_id };
    let mut is_valid = false;
    for key_prefix in [KeyPrefix::AppId, KeyPrefix::StoreName, KeyPrefix::None, KeyPrefix::from(app.to_owned())] {
        let store = DaprStore { key_prefix, ..DaprStore::with_dev_defaults("locks") };
        let Ok(app) = client.app_id(&store) else { continue };
        let Ok(name) = locks::lock_name(&store, app.as_deref(), resource) else { continue };
        if store.key_prefix == KeyPrefix::AppId {
            let parts: Vec<&str> = name.split(SEPARATOR).collect();
            assert_eq!(parts.len(), 3, "{name:?}");
            assert_eq!((Some(parts[1]), parts[2]), (app.as_deref(), resource));
        }
        is_valid = true;
    }
    is_valid
}
