//! Published clients, unchanged, beside a node that takes only TLS. Each has its certificate in the way that the pages
//! show. What the doors do is the matter of redis_clients.rs and dapr.rs.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Error, Result, ensure};
use leasehold_platform::tls::{ClusterSecret, authorities_pem};
use leasehold_testkit::clients::Program;
use leasehold_testkit::clients::tools::{self, Runner};
use leasehold_testkit::cluster::{Cluster, ClusterOptions, free_port};
use leasehold_tests::turn;
use tempfile::TempDir;

const STORE: &str = "lockstore";
/// How long one program may take beside the others.
const PROGRAM_MAX: Duration = Duration::from_secs(120);

struct Site {
    cluster: Cluster,
    /// The certificate for clients.
    authority: PathBuf,
    /// Ports for pages of two sites. The node knows the second one.
    sites: [u16; 2],
    folder: TempDir,
}

impl Site {
    async fn start() -> Result<Self> {
        let folder = tempfile::tempdir()?;
        let secret = ClusterSecret::generate().map_err(Error::msg)?;
        let (secret_file, authority) = (folder.path().join("secret"), folder.path().join("ca.pem"));
        std::fs::write(&secret_file, secret.line())?;
        std::fs::write(&authority, authorities_pem(&[secret]).map_err(Error::msg)?)?;
        let sites = [free_port()?, free_port()?];
        let config = ["[[dapr.stores]]".to_owned(), format!("name = \"{STORE}\""), "app-id = \"default\"".to_owned()];
        let options = ClusterOptions {
            nodes: 1,
            config: config.to_vec(),
            redis: true,
            secret_file: Some(secret_file),
            flags: vec!["--http-origins".to_owned(), format!("http://localhost:{}", sites[1])],
            ..ClusterOptions::default()
        };
        Ok(Self { cluster: Cluster::start(options).await?, authority, sites, folder })
    }

    /// Starts a program that knows the node and its certificate. None if there is nothing that runs it.
    fn program(&self, runner: Option<Runner>, arguments: &[&str]) -> Result<Option<Program>> {
        self.program_with(runner, arguments, &[])
    }

    /// The same with more variables. Some libraries find the certificate by one of their own.
    fn program_with(
        &self,
        runner: Option<Runner>,
        arguments: &[&str],
        variables: &[(&str, String)],
    ) -> Result<Option<Program>> {
        let Some(runner) = runner else { return Ok(None) };
        let node = self.cluster.node(1);
        let mut command = runner.command();
        command.args(arguments).env("LEASEHOLD_TLS_CA", &self.authority).env("LEASEHOLD_REDIS", node.redis_address());
        command.env("LEASEHOLD_DAPR_STORE", STORE).env("LEASEHOLD_HTTP", node.http_address());
        command.env("LEASEHOLD_SITES", self.sites.map(|port| port.to_string()).join(","));
        command.env("LEASEHOLD_PROFILE", self.folder.path().join("browser"));
        command.envs(variables.iter().map(|(name, value)| (name, value)));
        Program::start(arguments.first().context("a program has a name")?, command).map(Some)
    }
}

/// What docs/dapr.md says of TLS.
fn for_dapr(site: &Site) -> [(&'static str, String); 4] {
    let (node, authority) = (site.cluster.node(1), site.authority.to_string_lossy().into_owned());
    [
        ("DAPR_GRPC_ENDPOINT", format!("https://{}", node.client_address())),
        ("DAPR_HTTP_ENDPOINT", format!("https://{}", node.http_address())),
        ("GRPC_DEFAULT_SSL_ROOTS_FILE_PATH", authority.clone()),
        ("SSL_CERT_FILE", authority),
    ]
}

fn script(path: &str) -> String {
    tools::programs().join(path).to_string_lossy().into_owned()
}

/// What a page of another site sends is refused, and what pages of the node and of listed sites send is done.
fn judge_pages(said: &[String]) -> Result<()> {
    let expected = [
        "unknown site is told: opaque 0 ",
        r#"unlock by the unknown site: basic 200 {"status":1}"#,
        "listed site is told: opaque 0 ",
        r#"unlock by the listed site: basic 200 {"status":0}"#,
        r#"lock by the node's own page: basic 200 {"success":true}"#,
    ];
    ensure!(said == expected, "{said:#?}");
    Ok(())
}

/// As docs/security.md shows it.
fn grpcurl(authority: &Path, address: &str) -> Result<()> {
    let body = r#"{"locks":[{"name":"over-grpcurl"}],"owner":"me","ttl_ms":30000}"#;
    let mut command = Command::new("grpcurl");
    command.arg("-cacert").arg(authority).args(["-d", body, address, "leasehold.v1.LockService/Acquire"]);
    let Ok(output) = command.output() else {
        leasehold_testkit::report_skipped("grpcurl is not installed (.ci/run installs it where Go is)");
        return Ok(());
    };
    let said = String::from_utf8_lossy(&output.stdout) + String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success() && said.contains("granted"), "{said}");
    Ok(())
}

/// Takes longer than 5 s: programs in three languages and a browser start.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn published_clients_and_a_browser_use_a_node_that_takes_only_tls() -> Result<()> {
    let _turn = turn().await;
    let site = Site::start().await?;
    let programs = [
        site.program(tools::python(&["redis"])?, &[&script("redis-py/tls.py")])?,
        site.program(tools::node(&["ioredis", "redlock"])?, &[&script("redlock/tls.js")])?,
        site.program(tools::go("redsync")?, &["tls"])?,
        site.program_with(tools::python(&["dapr.clients"])?, &[&script("dapr/tls.py")], &for_dapr(&site))?,
    ];
    let pages = site.program(tools::browser()?, &[&script("browser/pages.js")])?;
    grpcurl(&site.authority, &site.cluster.node(1).client_address())?;
    for program in programs.into_iter().flatten() {
        let name = program.name().to_owned();
        let said = program.finish(PROGRAM_MAX).await?;
        ensure!(said.iter().any(|line| line.contains("over TLS one holds and another does not")), "{name}: {said:?}");
    }
    if let Some(pages) = pages {
        judge_pages(&pages.finish(PROGRAM_MAX).await?)?;
    }
    Ok(())
}
