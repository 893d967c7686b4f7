//! Runs unmodified third-party clients against a TLS-only node, each with the CA certificate configured as documented.
//! The behavior of the APIs is tested in redis_clients.rs and dapr.rs.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Error, Result, ensure};
use leasehold_platform::tls::{ClusterSecret, ca_certificates_pem};
use leasehold_system_tests::acquire_cluster_permit;
use leasehold_testkit::cluster::{Cluster, ClusterOptions, free_port};
use leasehold_testkit::third_party::Program;
use leasehold_testkit::third_party::tools::{self, Launcher};
use tempfile::TempDir;

const STORE_NAME: &str = "lockstore";
/// Time allowed for one program while the others run concurrently.
const PROGRAM_TIMEOUT: Duration = Duration::from_secs(120);

struct TlsFixture {
    cluster: Cluster,
    /// The CA certificate that clients trust.
    ca_file: PathBuf,
    /// Ports of two web origins. Only the second is on the node's allowlist.
    origin_ports: [u16; 2],
    dir: TempDir,
}

impl TlsFixture {
    async fn start() -> Result<Self> {
        let dir = tempfile::tempdir()?;
        let secret = ClusterSecret::generate().map_err(Error::msg)?;
        let (secret_file, ca_file) = (dir.path().join("secret"), dir.path().join("ca.pem"));
        std::fs::write(&secret_file, secret.line())?;
        std::fs::write(&ca_file, ca_certificates_pem(&[secret]).map_err(Error::msg)?)?;
        let origin_ports = [free_port()?, free_port()?];
        let config =
            ["[[dapr.stores]]".to_owned(), format!("name = \"{STORE_NAME}\""), "app-id = \"default\"".to_owned()];
        let options = ClusterOptions {
            nodes: 1,
            config_lines: config.to_vec(),
            redis: true,
            secret_file: Some(secret_file),
            extra_args: vec!["--http-origins".to_owned(), format!("http://localhost:{}", origin_ports[1])],
            ..ClusterOptions::default()
        };
        Ok(Self { cluster: Cluster::start(options).await?, ca_file, origin_ports, dir })
    }

    /// Starts a program with the node's addresses and CA certificate. Returns `None` if `runner` is `None`.
    fn start_program(&self, runner: Option<Launcher>, arguments: &[&str]) -> Result<Option<Program>> {
        self.start_program_with_env(runner, arguments, &[])
    }

    /// Like `start_program`, but with extra environment variables. Some libraries read the certificate path from their
    /// own variable.
    fn start_program_with_env(
        &self,
        runner: Option<Launcher>,
        arguments: &[&str],
        variables: &[(&str, String)],
    ) -> Result<Option<Program>> {
        let Some(runner) = runner else { return Ok(None) };
        let node = self.cluster.node(1);
        let mut command = runner.command();
        command.args(arguments).env("LEASEHOLD_TLS_CA", &self.ca_file).env("LEASEHOLD_REDIS", node.redis_address());
        command.env("LEASEHOLD_DAPR_STORE", STORE_NAME).env("LEASEHOLD_HTTP", node.http_address());
        command.env("LEASEHOLD_SITES", self.origin_ports.map(|port| port.to_string()).join(","));
        command.env("LEASEHOLD_PROFILE", self.dir.path().join("browser"));
        command.envs(variables.iter().map(|(name, value)| (name, value)));
        Program::start(arguments.first().context("missing program name")?, command).map(Some)
    }
}

/// Returns the TLS environment variables described in docs/reference/http.md.
fn dapr_tls_env(fixture: &TlsFixture) -> [(&'static str, String); 4] {
    let (node, ca_file) = (fixture.cluster.node(1), fixture.ca_file.to_string_lossy().into_owned());
    [
        ("DAPR_GRPC_ENDPOINT", format!("https://{}", node.client_address())),
        ("DAPR_HTTP_ENDPOINT", format!("https://{}", node.http_address())),
        ("GRPC_DEFAULT_SSL_ROOTS_FILE_PATH", ca_file.clone()),
        ("SSL_CERT_FILE", ca_file),
    ]
}

fn script_path(path: &str) -> String {
    tools::programs_dir().join(path).to_string_lossy().into_owned()
}

/// Checks that requests from an unlisted origin are rejected, and that requests from the node's own origin and from
/// listed origins are executed.
fn check_cross_origin_results(output: &[String]) -> Result<()> {
    let expected = [
        "unknown site is told: opaque 0 ",
        r#"unlock by the unknown site: basic 200 {"status":1}"#,
        "listed site is told: opaque 0 ",
        r#"unlock by the listed site: basic 200 {"status":0}"#,
        r#"lock by the node's own page: basic 200 {"success":true}"#,
    ];
    ensure!(output == expected, "{output:#?}");
    Ok(())
}

/// Runs grpcurl as shown in docs/security.md.
fn check_grpcurl(ca_file: &Path, address: &str) -> Result<()> {
    let body = r#"{"locks":[{"name":"over-grpcurl"}],"owner":"me","ttl_ms":30000}"#;
    let mut command = Command::new("grpcurl");
    command.arg("-cacert").arg(ca_file).args(["-d", body, address, "leasehold.v1.LockService/Acquire"]);
    let Ok(output) = command.output() else {
        leasehold_testkit::report_skipped("grpcurl is not installed (.ci/run installs it where Go is)");
        return Ok(());
    };
    let text = String::from_utf8_lossy(&output.stdout) + String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success() && text.contains("granted"), "{text}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: tests/run evidence libraries"]
async fn third_party_clients_and_browser_work_with_tls_only_node() -> Result<()> {
    let _permit = acquire_cluster_permit().await;
    let fixture = TlsFixture::start().await?;
    let programs = [
        fixture.start_program(tools::find_python(&["redis"])?, &[&script_path("redis-py/tls.py")])?,
        fixture.start_program(tools::find_nodejs(&["ioredis", "redlock"])?, &[&script_path("redlock/tls.js")])?,
        fixture.start_program(tools::find_go_program("redsync")?, &["tls"])?,
        fixture.start_program_with_env(
            tools::find_python(&["dapr.clients"])?,
            &[&script_path("dapr/tls.py")],
            &dapr_tls_env(&fixture),
        )?,
    ];
    let browser = fixture.start_program(tools::find_browser()?, &[&script_path("browser/pages.js")])?;
    check_grpcurl(&fixture.ca_file, &fixture.cluster.node(1).client_address())?;
    for program in programs.into_iter().flatten() {
        let name = program.name().to_owned();
        let output = program.finish(PROGRAM_TIMEOUT).await?;
        ensure!(
            output.iter().any(|line| line.contains("over TLS one holds and another does not")),
            "{name}: {output:?}"
        );
    }
    if let Some(browser) = browser {
        check_cross_origin_results(&browser.finish(PROGRAM_TIMEOUT).await?)?;
    }
    Ok(())
}
