//! Readable messages for TLS errors, most of which rustls only prints in `Debug` format.

use rustls::pki_types::UnixTime;
use rustls::{AlertDescription, CertificateError, Error};

/// Describes why a handshake or an established connection failed.
pub(crate) fn describe_tls_error(error: &Error) -> String {
    match error {
        Error::General(reason) => reason.clone(),
        Error::InvalidCertificate(problem) => format!("peer certificate {}", describe_certificate_error(problem)),
        Error::AlertReceived(alert) => describe_alert(*alert),
        Error::PeerIncompatible(reason) => {
            format!("the server's TLS settings are not supported ({})", humanize_variant(reason))
        }
        Error::PeerMisbehaved(reason) => format!("the server violated the TLS protocol ({})", humanize_variant(reason)),
        Error::InvalidMessage(reason) => {
            format!("the server sent an invalid TLS message ({})", humanize_variant(reason))
        }
        other => format!("TLS error: {other}"),
    }
}

/// Describes what is wrong with a certificate. The text continues a sentence that begins with the certificate's name.
pub(super) fn describe_certificate_error(problem: &CertificateError) -> String {
    match problem {
        CertificateError::ExpiredContext { time, not_after } => format!(
            "or a CA in its chain expired {} ago: renew it, or check this machine's clock (`date`)",
            format_time_between(*not_after, *time)
        ),
        CertificateError::NotValidYetContext { time, not_before } => {
            let remaining = format_time_between(*time, *not_before);
            format!("is not valid for another {remaining}: check this machine's clock (`date`)")
        }
        CertificateError::NotValidForNameContext { expected, presented } => {
            let names: Vec<&str> = presented.iter().map(|name| unwrap_debug_name(name)).collect();
            let names = if names.is_empty() { "no subject alternative name".to_owned() } else { names.join(", ") };
            format!(
                "is not valid for {:?} (it has {}): connect by a name in the certificate, or add this one to it",
                expected.to_str(),
                names.escape_debug()
            )
        }
        CertificateError::InvalidPurpose | CertificateError::InvalidPurposeContext { .. } => {
            "lacks a required extended key usage: it needs both serverAuth and clientAuth".to_owned()
        }
        // rustls forwards these from webpki without dedicated variants.
        CertificateError::Other(other) => match other.0.downcast_ref::<webpki::Error>() {
            Some(webpki::Error::CaUsedAsEndEntity) => {
                "is a CA certificate (CA:TRUE): use a certificate that this CA has issued for the node".to_owned()
            }
            Some(webpki::Error::EndEntityUsedAsCa) => {
                "was issued by a certificate that is not a CA: reissue the CA's certificate with CA:TRUE".to_owned()
            }
            Some(webpki::Error::UnsupportedCertVersion) => {
                "is not an X.509 v3 certificate: reissue it with a subjectAltName extension".to_owned()
            }
            _ => format!("cannot be used ({}): get a new certificate", humanize_variant(&other.0)),
        },
        other => format!("cannot be used ({}): get a new certificate", humanize_variant(other)),
    }
}

fn describe_alert(alert: AlertDescription) -> String {
    let cause = match alert {
        AlertDescription::CertificateRequired => {
            "the server or a proxy requires a client certificate: set --tls-cert and --tls-key, or check that this is \
             not a node's peer port"
        }
        AlertDescription::CertificateExpired => {
            "the server rejected our certificate as expired or not valid yet: renew it, or check the clocks of both \
             machines"
        }
        AlertDescription::UnknownCA | AlertDescription::DecryptError => {
            "the server does not trust the issuer of our certificate: give both sides the same secret file or CA"
        }
        AlertDescription::BadCertificate
        | AlertDescription::UnsupportedCertificate
        | AlertDescription::CertificateRevoked
        | AlertDescription::CertificateUnknown => {
            "the server rejected our certificate: check it with `leasehold serve --check`"
        }
        // Nodes send this alert for a certificate from a different secret or CA, or one without a node name.
        AlertDescription::HandshakeFailure => {
            "the server rejected our certificate or TLS settings: give both sides the same secret file, or \
             certificates for node-N from the same CA"
        }
        AlertDescription::NoApplicationProtocol => {
            "the server does not offer HTTP/2: use a node's --listen address, or enable HTTP/2 (ALPN h2) on the proxy"
        }
        AlertDescription::UnrecognisedName => "the server or a proxy does not serve this host name: check the address",
        _ => "the server aborted the TLS connection: see its log",
    };
    format!("{cause} (TLS alert: {})", humanize_variant(&alert))
}

/// Turns `DnsName("a")` into `a`.
fn unwrap_debug_name(name: &str) -> &str {
    name.split_once('(').map_or(name, |(_, inner)| inner.trim_end_matches(')').trim_matches('"'))
}

/// Turns the name of an enum variant into lower-case words: `UnknownCA` becomes `unknown ca`.
fn humanize_variant(variant: &impl std::fmt::Debug) -> String {
    let mut words = String::new();
    let mut follows_lower_case = false;
    for c in format!("{variant:?}").chars().take_while(char::is_ascii_alphanumeric) {
        if follows_lower_case && c.is_ascii_uppercase() {
            words.push(' ');
        }
        follows_lower_case = !c.is_ascii_uppercase();
        words.push(c.to_ascii_lowercase());
    }
    words.trim_end_matches(" context").to_owned()
}

fn format_time_between(earlier: UnixTime, later: UnixTime) -> String {
    format_seconds(later.as_secs().saturating_sub(earlier.as_secs()))
}

pub(super) fn format_seconds(seconds: u64) -> String {
    match seconds {
        seconds @ ..120 => format!("{seconds} s"),
        seconds @ ..7_200 => format!("{} minutes", seconds / 60),
        seconds @ ..172_800 => format!("{} hours", seconds / 3_600),
        seconds => format!("{} days", seconds / 86_400),
    }
}
