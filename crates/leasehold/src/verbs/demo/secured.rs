//! The part of the demonstration that shows encryption, and tokens.

use std::io::{self, Write as _};

use leasehold_cli::exit::Failure;
use leasehold_cli::nodes::Nodes;
use leasehold_cli::secret::TemporarySecret;
use leasehold_client::{
    AccessChange, AccessRole, Client, ClientOptions, Error, GrantAccess, TryAcquire, change_access, cluster_status,
};
use leasehold_platform::net::Dialer;
use leasehold_platform::tls::{authorities_pem, read_secrets};
use leasehold_platform::token::AccessToken;
use tempfile::NamedTempFile;

use super::in_time;
use super::story::Story;

/// The secret of the cluster.
pub(super) struct Secured(TemporarySecret);

impl Secured {
    pub(super) fn new() -> Result<Self, Failure> {
        TemporarySecret::new().map(Self)
    }

    pub(super) fn path(&self) -> &str {
        self.0.path()
    }

    pub(super) fn dialer(&self) -> Dialer {
        self.0.dialer()
    }

    /// Shows that others are refused.
    pub(super) async fn tell(&self, story: &Story, nodes: &Nodes) -> Result<(), Failure> {
        story.say(&format!(
            "all traffic was encrypted: each node derived its certificate from the secret in {}",
            self.path()
        ));
        let foreign = TemporarySecret::new()?.dialer();
        for (who, dialer) in
            [("a client without the secret", Dialer::tcp()), ("a client with the wrong secret", foreign)]
        {
            let options = ClientOptions { dialer, ..ClientOptions::new(nodes.endpoints().first()) };
            let asked = in_time(who, async { Ok(cluster_status(&options).await) }).await?;
            match asked {
                Ok(_) => return Err(Failure::internal(format!("{who} was not rejected"))),
                Err(why) => story.say(&format!("{who} is rejected: {why}")),
            }
        }
        in_time("a token", self.tell_of_tokens(story, nodes)).await
    }

    /// Shows what a token is good for.
    async fn tell_of_tokens(&self, story: &Story, nodes: &Nodes) -> Result<(), Failure> {
        let token = AccessToken::generate();
        let grant = GrantAccess {
            name: "billing".to_owned(),
            token_sha256: token.sha256().to_vec(),
            role: AccessRole::Use.into(),
            namespaces: vec!["billing*".to_owned()],
        };
        let operator = ClientOptions { dialer: self.dialer(), ..ClientOptions::new(nodes.endpoints()) };
        change_access(&operator, AccessChange::Grant(grant)).await?;
        let authority = public_half(self.path())?;
        let options = || ClientOptions::new(nodes.endpoints()).with_authority_file(authority.path());
        for namespace in ["billing-eu", "default"] {
            let options = ClientOptions { namespace: namespace.to_owned(), ..options()?.with_token(token.text())? };
            match Client::connect(options).await?.lock("invoice-7").try_acquire().await {
                Ok(TryAcquire::Acquired(_)) if namespace != "default" => {
                    story.say(&format!("a client with a token scoped to billing* acquires a lock in {namespace}"));
                }
                Err(Error::Refused { message, .. }) if namespace == "default" => {
                    story.say(&format!("the same client is denied access to other namespaces: {message}"));
                }
                other => {
                    return Err(Failure::internal(format!(
                        "unexpected result for the access token in namespace {namespace}: {other:?}"
                    )));
                }
            }
        }
        Ok(())
    }
}

/// The public half of a secret in a file: for clients that know the nodes, and are none.
fn public_half(secret: &str) -> Result<NamedTempFile, Failure> {
    let public = read_secrets(secret.as_ref()).and_then(|secrets| authorities_pem(&secrets));
    let public = public.map_err(Failure::internal)?;
    let failed = |error: io::Error| Failure::internal(format!("cannot create the certificate file: {error}"));
    let mut file = NamedTempFile::new().map_err(failed)?;
    file.write_all(public.as_bytes()).map_err(failed)?;
    Ok(file)
}
