//! Bearer token authentication for gRPC clients.

use std::fmt;

use tonic::metadata::AsciiMetadataValue;
use tonic::service::Interceptor;
use tonic::service::interceptor::InterceptedService;
use tonic::transport::Channel;
use tonic::{Request, Status};

use super::{Dialer, is_loopback};
use crate::token::{AccessToken, TokenSource};

/// A channel that attaches the client's access token, if any, to each request.
pub type AuthChannel = InterceptedService<Channel, Bearer>;

/// An interceptor that adds the access token to the request metadata.
#[derive(Clone, Default)]
pub struct Bearer(Option<BearerToken>);

#[derive(Clone)]
struct BearerToken {
    source: TokenSource,
    token: AccessToken,
    header: AsciiMetadataValue,
}

impl fmt::Debug for Bearer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.0.is_some() { "Bearer" } else { "Bearer(none)" })
    }
}

impl Dialer {
    /// Returns a dialer that authenticates with `token`.
    #[must_use]
    pub fn naming(self, token: TokenSource) -> Self {
        Self { token: Some(token), ..self }
    }

    /// Returns an error if the access token would be sent to `address` in plaintext. Loopback addresses are exempt.
    pub fn check_token_for(&self, address: &str) -> Result<(), String> {
        let is_safe = || is_loopback(address) || self.transport.is_encrypted();
        if self.token.is_none() || is_safe() {
            return Ok(());
        }
        Err(format!(
            "will not be sent to {address} in plaintext: specify the cluster's CA certificate (--tls-ca, \
             LEASEHOLD_TLS_CA) to encrypt the connection, or omit the token"
        ))
    }

    /// Returns the interceptor that authenticates requests to `address`, or an error if the token cannot be sent there.
    pub fn bearer(&self, address: &str) -> Result<Bearer, String> {
        self.check_token_for(address).map_err(|reason| format!("the token {reason}"))?;
        let Some(source) = self.token.clone() else { return Ok(Bearer::default()) };
        let token = source.now();
        let header = AsciiMetadataValue::try_from(format!("Bearer {}", token.text()));
        let mut header =
            header.map_err(|_| "the token contains characters that are not valid in a header".to_owned())?;
        header.set_sensitive(true);
        Ok(Bearer(Some(BearerToken { source, token, header })))
    }
}

impl Bearer {
    /// Returns the value of the `Authorization` header, for a protocol other than gRPC.
    #[must_use]
    pub fn header(&self) -> Option<&str> {
        self.0.as_ref()?.header.to_str().ok()
    }

    /// Rereads the token file and returns whether the token has changed.
    #[must_use]
    pub fn is_replaced(&self) -> bool {
        self.0.as_ref().is_some_and(|credential| credential.source.now() != credential.token)
    }
}

impl Interceptor for Bearer {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        if let Some(BearerToken { header, .. }) = &self.0 {
            request.metadata_mut().insert("authorization", header.clone());
        }
        Ok(request)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tls::{ClientTls, ClusterSecret};

    #[test]
    fn token_is_sent_only_over_tls_or_loopback() {
        let open = Dialer::tcp().naming(AccessToken::generate().into());
        for loopback in ["127.0.0.1:7400", "[::1]:7400", "localhost:7400"] {
            let bearer = open.bearer(loopback).unwrap();
            let request = bearer.clone().call(Request::new(())).unwrap();
            let header = request.metadata().get("authorization").unwrap();
            assert!(header.is_sensitive() && header.to_str().unwrap().starts_with("Bearer lht_"));
            assert!(!bearer.is_replaced());
        }
        let error = open.bearer("10.0.0.1:7400").unwrap_err();
        assert!(error.contains("10.0.0.1:7400") && error.contains("--tls-ca"), "{error}");
        let tls = ClientTls::of_secrets(&[ClusterSecret::generate().unwrap()]).unwrap();
        assert!(open.encrypted(&tls).bearer("10.0.0.1:7400").is_ok());
        let anonymous = Dialer::tcp().bearer("10.0.0.1:7400").unwrap().call(Request::new(())).unwrap();
        assert!(anonymous.metadata().is_empty());
    }
}
