//! A test client for Dapr's lock API, over gRPC or HTTP.

use std::net::SocketAddr;

use leasehold_frontend::{DaprOptions, DaprStore, FrontendOptions};
use leasehold_proto::dapr;
use leasehold_proto::dapr::dapr_client::DaprClient;
use tonic::metadata::MetadataValue;
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Request, Status};

use crate::http::client::raw_request;
use crate::server::{Server, poll_while_unready, round_trip, with_timeout};

pub(super) const STORE_NAME: &str = "lockstore";

/// A Dapr endpoint and the headers that the application sends to it.
#[derive(Debug, Clone)]
pub(super) enum DaprApp {
    Grpc { address: SocketAddr, headers: Vec<(&'static str, String)> },
    Http { address: SocketAddr, headers: Vec<(&'static str, String)> },
}

#[derive(Debug)]
pub(super) enum CallError {
    Grpc(Status),
    /// The status code and body.
    Http(u16, String),
}

/// Returns options with one store that is open to all clients.
pub(super) fn default_options() -> FrontendOptions {
    options_with_dapr(DaprOptions { stores: vec![DaprStore::with_dev_defaults(STORE_NAME)], ..DaprOptions::default() })
}

pub(super) fn options_with_dapr(dapr: DaprOptions) -> FrontendOptions {
    FrontendOptions { dapr, ..FrontendOptions::default() }
}

/// Returns a gRPC and an HTTP client for the same application.
pub(super) fn grpc_and_http_apps(server: &Server) -> [DaprApp; 2] {
    [
        DaprApp::Grpc { address: server.grpc_addr, headers: Vec::new() },
        DaprApp::Http { address: server.http_addr, headers: Vec::new() },
    ]
}

pub(super) fn post_request(path: &str, headers: &[(&'static str, String)], body: &str) -> Vec<u8> {
    let headers: String = headers.iter().map(|(name, value)| format!("{name}: {value}\r\n")).collect();
    raw_request(&format!("POST {path}"), &headers, body.as_bytes())
}

/// Waits until the node reports healthy, as applications do before their first call.
pub(super) async fn wait_until_healthy(address: SocketAddr) {
    for path in ["/v1.0/healthz", "/v1.0/healthz/outbound"] {
        let response = poll_while_unready(address, path, 500).await;
        assert_eq!((response.status, response.body.as_str()), (204, ""), "{path}");
    }
}

impl DaprApp {
    /// Returns a copy that sends an additional header.
    pub(super) fn with_header(&self, name: &'static str, value: &str) -> Self {
        let mut app = self.clone();
        let (Self::Grpc { headers, .. } | Self::Http { headers, .. }) = &mut app;
        headers.push((name, value.to_owned()));
        app
    }

    fn grpc_request<T>(headers: &[(&'static str, String)], message: T) -> Request<T> {
        let mut request = Request::new(message);
        for (name, value) in headers {
            request.metadata_mut().append(*name, MetadataValue::try_from(value).unwrap());
        }
        request
    }

    fn grpc_client(address: SocketAddr) -> DaprClient<Channel> {
        DaprClient::new(Endpoint::from_shared(format!("http://{address}")).unwrap().connect_lazy())
    }

    pub(super) async fn try_lock_in_store(
        &self,
        store: &str,
        resource: &str,
        owner: &str,
        seconds: i32,
    ) -> Result<bool, CallError> {
        match self {
            Self::Grpc { address, headers } => {
                let message = dapr::TryLockRequest {
                    store_name: store.into(),
                    resource_id: resource.into(),
                    lock_owner: owner.into(),
                    expiry_in_seconds: seconds,
                };
                let response =
                    with_timeout(Self::grpc_client(*address).try_lock_alpha1(Self::grpc_request(headers, message)))
                        .await;
                response.map(|response| response.into_inner().success).map_err(CallError::Grpc)
            }
            Self::Http { address, headers } => {
                let (resource, owner) = (json_string(resource), json_string(owner));
                let body = format!(r#"{{"resourceId":{resource},"lockOwner":{owner},"expiryInSeconds":{seconds}}}"#);
                let response =
                    round_trip(*address, &post_request(&format!("/v1.0-alpha1/lock/{store}"), headers, &body)).await;
                match (response.status, response.body.as_str()) {
                    (200, r#"{"success":true}"#) => Ok(true),
                    (200, r#"{"success":false}"#) => Ok(false),
                    _ => Err(CallError::Http(response.status, response.body)),
                }
            }
        }
    }

    pub(super) async fn unlock_in_store(&self, store: &str, resource: &str, owner: &str) -> Result<i32, CallError> {
        match self {
            Self::Grpc { address, headers } => {
                let message = dapr::UnlockRequest {
                    store_name: store.into(),
                    resource_id: resource.into(),
                    lock_owner: owner.into(),
                };
                let response =
                    with_timeout(Self::grpc_client(*address).unlock_alpha1(Self::grpc_request(headers, message))).await;
                response.map(|response| response.into_inner().status).map_err(CallError::Grpc)
            }
            Self::Http { address, headers } => {
                let body = format!(r#"{{"resourceId":{},"lockOwner":{}}}"#, json_string(resource), json_string(owner));
                let response =
                    round_trip(*address, &post_request(&format!("/v1.0-alpha1/unlock/{store}"), headers, &body)).await;
                let status = response.body.strip_prefix(r#"{"status":"#).and_then(|rest| rest.strip_suffix('}'));
                match (response.status, status) {
                    (200, Some(status)) => Ok(status.parse().unwrap()),
                    _ => Err(CallError::Http(response.status, response.body)),
                }
            }
        }
    }

    pub(super) async fn try_lock(&self, resource: &str, owner: &str, seconds: i32) -> bool {
        self.try_lock_in_store(STORE_NAME, resource, owner, seconds).await.unwrap()
    }

    pub(super) async fn unlock(&self, resource: &str, owner: &str) -> i32 {
        self.unlock_in_store(STORE_NAME, resource, owner).await.unwrap()
    }

    /// Returns the `id` field of the metadata response.
    pub(super) async fn metadata_id(&self) -> Result<String, CallError> {
        match self {
            Self::Grpc { address, headers } => {
                let request = Self::grpc_request(headers, dapr::GetMetadataRequest {});
                let response = with_timeout(Self::grpc_client(*address).get_metadata(request)).await;
                response.map(|response| response.into_inner().id).map_err(CallError::Grpc)
            }
            Self::Http { address, headers } => {
                let headers: String = headers.iter().map(|(name, value)| format!("{name}: {value}\r\n")).collect();
                let response = round_trip(*address, &raw_request("GET /v1.0/metadata", &headers, b"")).await;
                let value: serde_json::Value = serde_json::from_str(&response.body).unwrap_or_default();
                let id = value["id"].as_str().filter(|_| response.status == 200);
                id.map(str::to_owned).ok_or(CallError::Http(response.status, response.body))
            }
        }
    }
}

fn json_string(text: &str) -> String {
    serde_json::to_string(text).unwrap()
}

impl CallError {
    /// Asserts that the error has these codes, and returns its message.
    pub(super) fn assert_code(self, grpc: Code, http: u16, code: &str) -> String {
        match self {
            Self::Grpc(status) => {
                assert_eq!(status.code(), grpc, "{status:?}");
                status.message().to_owned()
            }
            Self::Http(status, body) => {
                let value: serde_json::Value = serde_json::from_str(&body).unwrap();
                let fields: Vec<_> = value.as_object().unwrap().keys().collect();
                assert_eq!(fields, ["errorCode", "message"]);
                assert_eq!((status, value["errorCode"].as_str().unwrap()), (http, code), "{body}");
                value["message"].as_str().unwrap().to_owned()
            }
        }
    }
}
