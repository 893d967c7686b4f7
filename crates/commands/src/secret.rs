//! `leasehold secret`: generates a cluster secret, or prints its CA certificate.

use std::path::PathBuf;

use leasehold_command_io::exit::{Exit, Failure};
use leasehold_command_io::{output, private_file};
use leasehold_platform::settings::{self, display_path};
use leasehold_platform::tls::{ClusterSecret, ca_certificates_pem, parse_secrets};

#[derive(Debug, clap::Args)]
pub struct SecretArgs {
    #[command(subcommand)]
    subcommand: Option<SecretCommand>,
}

#[derive(Debug, clap::Subcommand)]
enum SecretCommand {
    /// Print the CA certificate that clients use to verify nodes with this secret
    Ca {
        /// Secret file (default: standard input)
        file: Option<PathBuf>,
    },
}

pub(super) fn run(args: &SecretArgs) -> Result<Exit, Failure> {
    let Some(SecretCommand::Ca { file }) = &args.subcommand else {
        private_file::restrict_stdout()?;
        let secret = ClusterSecret::generate().map_err(Failure::internal)?;
        output::print_output(&secret.line());
        return Ok(Exit::Ok);
    };
    let (name, text) = match file {
        Some(path) => (display_path(path), settings::read_text(path)),
        None => {
            let read = settings::read_limited(std::io::stdin()).map_err(|error| format!("cannot be read: {error}"));
            let text = read.and_then(|bytes| settings::decode_text(&bytes).map_err(|error| error.to_string()));
            ("standard input".to_owned(), text)
        }
    };
    let secrets = text.and_then(|text| parse_secrets(&text));
    let secrets = secrets.map_err(|reason| Failure::usage(format!("{name} {reason}")))?;
    output::print_output(ca_certificates_pem(&secrets).map_err(Failure::internal)?.trim_end());
    Ok(Exit::Ok)
}
