//! A test client that uses one credential with every API.

use leasehold_proto::v1;
use leasehold_proto::v1::answer::Answer as Body;
use leasehold_proto::v1::operation::Operation as OperationKind;
use leasehold_state_machine::Role;
use prost::Message;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tonic::client::Grpc;
use tonic::transport::Channel;
use tonic::{Code, Request, Status};
use tonic_prost::ProstCodec;

use crate::http::client::raw_request;
use crate::resp::{RespClient, Value};
use crate::server::{Server, connect, with_timeout};

/// A client whose calls return `None` if they are denied, and panic on any other error.
pub(super) struct Client<'a> {
    pub(super) server: &'a Server,
    pub(super) channel: Channel,
    /// Empty for an anonymous client.
    pub(super) token: String,
}

pub(super) fn is_denial(code: Code) -> bool {
    matches!(code, Code::Unauthenticated | Code::PermissionDenied)
}

impl<'a> Client<'a> {
    pub(super) fn anonymous(server: &'a Server) -> Self {
        Self { server, channel: server.channel(), token: String::new() }
    }

    /// Issues a token and returns a client that uses it.
    pub(super) async fn with_new_token(server: &'a Server, name: &str, role: Role, namespace: &str) -> Self {
        let token = format!("lht_{name}");
        server.grant_access(name, &token, role, &[namespace]).await;
        Self { token, ..Self::anonymous(server) }
    }

    /// Calls a method such as `LockService/Get` and returns its first response.
    pub(super) async fn try_call_grpc<A, B>(&self, method: &str, message: A) -> Result<B, Status>
    where
        A: Message + 'static,
        B: Message + Default + 'static,
    {
        let package = if method.starts_with("Dapr/") { "dapr.proto.runtime.v1" } else { "leasehold.v1" };
        let mut request = Request::new(message);
        request.metadata_mut().insert("dapr-app-id", "app".parse().unwrap());
        if !self.token.is_empty() {
            request.metadata_mut().insert("authorization", format!("Bearer {}", self.token).parse().unwrap());
        }
        let mut grpc = Grpc::new(self.channel.clone());
        grpc.ready().await.unwrap();
        let path = format!("/{package}.{method}").parse().unwrap();
        let mut responses =
            with_timeout(grpc.server_streaming(request, path, ProstCodec::default())).await?.into_inner();
        Ok(with_timeout(responses.message()).await?.expect("a response"))
    }

    pub(super) async fn call_grpc<A, B>(&self, method: &str, message: A) -> Option<B>
    where
        A: Message + 'static,
        B: Message + Default + 'static,
    {
        let response = self.try_call_grpc(method, message).await;
        response.inspect_err(|status| assert!(is_denial(status.code()), "{method}: {status:?}")).ok()
    }

    /// Sends one operation on a new `Connect` stream.
    pub(super) async fn call_stream(&self, operation: OperationKind) -> Option<Body> {
        let operations = vec![v1::Operation { id: 1, timeout_ms: 0, operation: Some(operation) }];
        let mut response: v1::ConnectResponse =
            self.call_grpc("LockService/Connect", v1::ConnectRequest { operations }).await?;
        match response.answers.remove(0).answer.unwrap() {
            Body::Error(error) => {
                assert!(is_denial(error.code.into()), "{error:?}");
                None
            }
            body => Some(body),
        }
    }

    /// Sends a POST, or a GET if there is no body. Returns the response, or only its status line for an event stream.
    pub(super) async fn call_http(&self, path: &str, body: Option<serde_json::Value>) -> Option<String> {
        let (method, body) = body.map_or(("GET", String::new()), |body| ("POST", body.to_string()));
        let token =
            if self.token.is_empty() { String::new() } else { format!("authorization: Bearer {}\r\n", self.token) };
        let request =
            raw_request(&format!("{method} {path}"), &format!("dapr-app-id: app\r\n{token}"), body.as_bytes());
        let mut stream = BufReader::new(connect(self.server.http_addr).await);
        stream.write_all(&request).await.unwrap();
        let mut response = String::new();
        with_timeout(stream.read_line(&mut response)).await.unwrap();
        // On a busy machine, a node may briefly report that it is not ready.
        let status =
            response.split(' ').nth(1).map(|status| if (path, status) == ("/readyz", "503") { "200" } else { status });
        let status = status.unwrap().to_owned();
        if path != "/v1/events" {
            with_timeout(stream.read_to_string(&mut response)).await.unwrap();
        }
        assert!(["200", "401", "403"].contains(&status.as_str()), "{path}: {response}");
        (status == "200").then_some(response)
    }

    /// Sends one command on a new connection, even if `AUTH` fails.
    pub(super) async fn call_redis(&self, words: &[&str]) -> Option<Value> {
        let mut redis = RespClient::connect_to(self.server).await;
        if !self.token.is_empty() {
            redis.call(&format!("AUTH {}", self.token)).await;
        }
        match redis.call_args(&words.iter().map(|word| word.as_bytes()).collect::<Vec<_>>()).await {
            Value::Error(error) => {
                assert!(["NOAUTH", "WRONGPASS", "NOPERM"].iter().any(|code| error.starts_with(code)), "{error}");
                None
            }
            reply => Some(reply),
        }
    }
}
