//! `leasehold debug bundle`: creates an archive to attach to a bug report.
//!
//! Only settings, log lines and HTTP responses that are known to be safe are copied. Everything also passes through
//! [`Redactor`].

mod log_filter;
mod logs;
mod nodes;
mod redact;
mod settings;

use std::io;
use std::path::PathBuf;
use std::time::UNIX_EPOCH;

use flate2::Compression;
use flate2::write::GzEncoder;
use leasehold_command_connection::args::ConnectionArgs;
use leasehold_command_io::exit::{Exit, Failure};
use leasehold_command_io::output;
use leasehold_command_io::user_file::{self, Access};
use leasehold_platform::settings::display_path;

use self::redact::Redactor;

/// Help text that describes the bundle's contents and how to add logs from other machines.
pub const HELP: &str = "\
Works while nodes are down and while the cluster has no leader. The bundle contains versions, this machine's settings, \
the status and metrics of each node, and logs. It contains no secrets, tokens, passwords, keys or lock values, \
and no lock names unless you pass --with-names. Of a log, it keeps only what nodes write at the level INFO and above.\n\n\
Logs come from the local journal (journalctl --unit leasehold). To add logs from other machines or containers:\n  \
ssh 10.0.0.2 journalctl --unit leasehold --output cat --lines 10000 > node-2.log\n  \
kubectl logs leasehold-1 --namespace locks > node-2.log\n  \
leasehold debug bundle --log node-2.log";

#[derive(Debug, clap::Args)]
pub struct BundleArgs {
    /// File to create or replace, or - for stdout
    #[arg(long, value_name = "FILE", default_value = "leasehold-debug.tar.gz")]
    out: PathBuf,
    /// Additional log file to include; can be repeated
    #[arg(long, value_name = "FILE")]
    log: Vec<PathBuf>,
    /// Config file of the node on this machine (default: the file that the running node uses, or
    /// /etc/leasehold/leasehold.toml)
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// HTTP addresses to collect node metrics from (default: each node's client port + 2)
    #[arg(long, value_delimiter = ',', value_name = "HOST:PORT")]
    http: Vec<String>,
    /// Also include the names in metric labels, error messages of commands, and audit log lines, which contain lock
    /// names, client names and reasons
    #[arg(long)]
    with_names: bool,
    #[command(flatten)]
    connection: ConnectionArgs,
}

struct BundleFile {
    name: String,
    text: String,
}

impl BundleFile {
    fn new(name: impl Into<String>, text: impl Into<String>) -> Self {
        Self { name: name.into(), text: text.into() }
    }
}

pub fn run(args: BundleArgs) -> crate::CommandFuture {
    Box::pin(run_command(args))
}

async fn run_command(args: BundleArgs) -> Result<Exit, Failure> {
    let inputs = args.connection.credential_files().chain(args.log.clone()).chain(args.config.clone());
    user_file::check_not_input("--out", &args.out, inputs)?;
    let settings = settings::collect(args.config);
    let mut files =
        vec![BundleFile::new("version.txt", version_text()), BundleFile::new("settings.txt", settings.text)];
    files.extend(nodes::collect(&args.connection.client_options(), &args.http).await);
    let logs = logs::collect(&args.log, args.with_names)?;
    if logs.is_empty() {
        output::print_notice("leasehold: no logs found on this machine: add them with --log (see --help)");
    }
    files.extend(logs);
    let redactor = Redactor::new(settings.secrets, args.with_names);
    for file in &mut files {
        file.text = redactor.redact(&file.text);
        file.name = redactor.redact(&file.name).trim_end().to_owned();
    }
    let archive =
        build_archive(&files).map_err(|error| Failure::internal(format!("cannot build the bundle: {error}")))?;
    user_file::write("--out", &args.out, &archive, Access::Private)?;
    output::print_table(["FILE", "BYTES"], files.iter().map(|file| [file.name.clone(), file.text.len().to_string()]));
    output::print_notice(&format!("leasehold: wrote {}: attach it to your bug report", display_path(&args.out)));
    Ok(Exit::Ok)
}

/// Returns the versions of this binary, the OS and the kernel.
fn version_text() -> String {
    let read = |path: &str| std::fs::read_to_string(path).unwrap_or_default();
    let release = read("/etc/os-release");
    let system = release.lines().find(|line| line.starts_with("PRETTY_NAME=")).unwrap_or_default();
    let (version, arch) = (env!("CARGO_PKG_VERSION"), std::env::consts::ARCH);
    format!("leasehold {version} {arch}\n{system}\nkernel {}", read("/proc/version"))
}

fn build_archive(files: &[BundleFile]) -> io::Result<Vec<u8>> {
    let now = UNIX_EPOCH.elapsed().unwrap_or_default().as_secs();
    let mut archive = tar::Builder::new(GzEncoder::new(Vec::new(), Compression::default()));
    for BundleFile { name, text } in files {
        let mut header = tar::Header::new_gnu();
        header.set_size(text.len() as u64);
        header.set_mode(0o644);
        header.set_mtime(now);
        archive.append_data(&mut header, format!("leasehold-debug/{name}"), text.as_bytes())?;
    }
    archive.into_inner()?.finish()
}
