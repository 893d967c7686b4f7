//! The steps of `demo --secure`, which show TLS and access tokens.

use std::io::{self, Write as _};

use leasehold_client::{
    AccessChange, AccessRole, Client, ClientOptions, Error, GrantAccess, TryAcquire, change_access, cluster_status,
};
use leasehold_command_io::exit::Failure;
use leasehold_local_cluster::{LocalCluster, TemporarySecret};
use leasehold_platform::net::Dialer;
use leasehold_platform::tls::{ca_certificates_pem, read_secrets};
use leasehold_platform::token::AccessToken;
use tempfile::NamedTempFile;

use super::scenario::Scenario;
use super::with_step_timeout;

/// Holds the demo cluster's temporary secret.
pub(super) struct SecureDemo(TemporarySecret);

impl SecureDemo {
    pub(super) fn new() -> Result<Self, Failure> {
        TemporarySecret::new().map(Self)
    }

    pub(super) fn secret_path(&self) -> &str {
        self.0.path()
    }

    pub(super) fn dialer(&self) -> Dialer {
        self.0.dialer()
    }

    /// Shows that clients without the right secret are rejected, then demonstrates access tokens.
    pub(super) async fn run(&self, scenario: &Scenario, nodes: &LocalCluster) -> Result<(), Failure> {
        scenario.print_step(&format!(
            "all traffic was encrypted: each node derived its certificate from the secret in {}",
            self.secret_path()
        ));
        let foreign = TemporarySecret::new()?.dialer();
        let clients = [("a client without the secret", Dialer::tcp()), ("a client with the wrong secret", foreign)];
        for (description, dialer) in clients {
            let options = ClientOptions { dialer, ..ClientOptions::new(nodes.endpoints().first()) };
            let result = with_step_timeout(description, async { Ok(cluster_status(&options).await) }).await?;
            match result {
                Ok(_) => return Err(Failure::internal(format!("{description} was not rejected"))),
                Err(error) => scenario.print_step(&format!("{description} is rejected: {error}")),
            }
        }
        with_step_timeout("a token", self.show_access_tokens(scenario, nodes)).await
    }

    /// Shows that an access token is limited to its namespaces.
    async fn show_access_tokens(&self, scenario: &Scenario, nodes: &LocalCluster) -> Result<(), Failure> {
        let token = AccessToken::generate();
        let grant = GrantAccess {
            name: "billing".to_owned(),
            token_sha256: token.sha256().to_vec(),
            role: AccessRole::Use.into(),
            namespaces: vec!["billing*".to_owned()],
        };
        let operator = ClientOptions { dialer: self.dialer(), ..ClientOptions::new(nodes.endpoints()) };
        change_access(&operator, AccessChange::Grant(grant)).await?;
        let authority = write_ca_certificate(self.secret_path())?;
        let options = || ClientOptions::new(nodes.endpoints()).with_authority_file(authority.path());
        for namespace in ["billing-eu", "default"] {
            let options = ClientOptions { namespace: namespace.to_owned(), ..options()?.with_token(token.text())? };
            match Client::connect(options).await?.lock("invoice-7").try_acquire().await {
                Ok(TryAcquire::Acquired(_)) if namespace != "default" => {
                    scenario.print_step(&format!(
                        "a client with a token scoped to billing* acquires a lock in {namespace}"
                    ));
                }
                Err(Error::Refused { message, .. }) if namespace == "default" => {
                    scenario.print_step(&format!("the same client is denied access to other namespaces: {message}"));
                }
                other => {
                    let message = format!("unexpected result for the access token in namespace {namespace}: {other:?}");
                    return Err(Failure::internal(message));
                }
            }
        }
        Ok(())
    }
}

/// Writes the secret's CA certificate to a temporary file. With it, a client can verify the nodes but cannot act as
/// one.
fn write_ca_certificate(secret_path: &str) -> Result<NamedTempFile, Failure> {
    let pem = read_secrets(secret_path.as_ref()).and_then(|secrets| ca_certificates_pem(&secrets));
    let pem = pem.map_err(Failure::internal)?;
    let failed = |error: io::Error| Failure::internal(format!("cannot create the certificate file: {error}"));
    let mut file = NamedTempFile::new().map_err(failed)?;
    file.write_all(pem.as_bytes()).map_err(failed)?;
    Ok(file)
}
