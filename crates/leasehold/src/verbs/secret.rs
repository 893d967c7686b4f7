//! `leasehold secret`: the line that encrypts a cluster.

use std::io::Read as _;
use std::path::PathBuf;

use leasehold_cli::exit::{Exit, Failure};
use leasehold_cli::output;
use leasehold_platform::settings::{self, shown_path};
use leasehold_platform::tls::{ClusterSecret, authorities_pem, parse_secrets};

#[derive(Debug, clap::Args)]
pub(crate) struct SecretArgs {
    #[command(subcommand)]
    verb: Option<SecretVerb>,
}

#[derive(Debug, clap::Subcommand)]
enum SecretVerb {
    /// Print the CA certificate that clients use to verify nodes with this secret
    Ca {
        /// Secret file (default: standard input)
        file: Option<PathBuf>,
    },
}

pub(super) fn run(args: &SecretArgs) -> Result<Exit, Failure> {
    let Some(SecretVerb::Ca { file }) = &args.verb else {
        let secret = ClusterSecret::generate().map_err(Failure::internal)?;
        output::data(&secret.line());
        return Ok(Exit::Ok);
    };
    let (name, text) = match file {
        Some(path) => (shown_path(path), settings::read_text(path)),
        None => {
            let mut bytes = Vec::new();
            let read = std::io::stdin().read_to_end(&mut bytes).map_err(|error| error.to_string());
            let text = read.and_then(|_| settings::decode(&bytes).map_err(|error| error.to_string()));
            ("standard input".to_owned(), text)
        }
    };
    let secrets = text.and_then(|text| parse_secrets(&text));
    let secrets = secrets.map_err(|why| Failure::usage(format!("{name} {why}")))?;
    output::data(authorities_pem(&secrets).map_err(Failure::internal)?.trim_end());
    Ok(Exit::Ok)
}
