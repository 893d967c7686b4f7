//! The Dapr API tokens in this node's configuration.

use subtle::ConstantTimeEq;

use crate::options::DaprToken;

/// The HTTP header or gRPC metadata key that carries the token.
pub(crate) const TOKEN_HEADER: &str = "dapr-api-token";

/// Looks up the presented token. Uses constant-time comparisons, so that timing does not reveal how close a guess is.
pub(crate) fn find_token<'a>(tokens: &'a [DaprToken], presented: &[u8]) -> Option<&'a DaprToken> {
    let mut found = None;
    for token in tokens {
        if bool::from(token.token.as_bytes().ct_eq(presented)) {
            found = Some(token);
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn find_token_requires_exact_match() {
        let token = |token: &str, app: &str| DaprToken { token: token.into(), app_id: Some(app.into()) };
        let tokens = [token("one", "a"), token("other", "b")];
        let app = |presented: &str| find_token(&tokens, presented.as_bytes()).and_then(|token| token.app_id.as_deref());
        assert_eq!((app("one"), app("other")), (Some("a"), Some("b")));
        for wrong in ["", "on", "one ", "onE", "ones"] {
            assert_eq!(app(wrong), None, "{wrong:?}");
        }
    }
}
