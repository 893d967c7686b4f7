//! Finds the time at which a certificate chain expires (RFC 5280).

use std::time::Duration;

use rustls::pki_types::CertificateDer;
use yasna::tags::TAG_UTCTIME;
use yasna::{ASN1Result, BERReader};

use super::error_messages::format_seconds;

/// The same as in the alert `LeaseholdCertificateEnds`.
const WARNING_PERIOD: Duration = Duration::from_secs(7 * 86_400);
const VERSION_TAG: u8 = 0xa0;

struct CertificateFields {
    issuer: Vec<u8>,
    subject: Vec<u8>,
    /// In seconds since the Unix epoch.
    not_after: u64,
}

/// Returns a warning if the certificate chain of `node` has less than a week left.
#[must_use]
pub fn expiry_warning(node: u64, expires_in: Duration) -> Option<String> {
    let state = match expires_in.as_secs() {
        _ if expires_in >= WARNING_PERIOD => return None,
        0 => "has expired".to_owned(),
        seconds => format!("expires in {}", format_seconds(seconds)),
    };
    Some(format!("the certificate of node {node}, or a CA in its chain, {state}: renew it (no restart is needed)"))
}

/// Returns the earliest expiry on the path from the first certificate to its root, in seconds since the Unix epoch.
/// Unrelated certificates do not count, and neither does one that has a renewed copy.
pub(super) fn chain_expiry(certificates: &[CertificateDer<'_>]) -> Option<u64> {
    let (leaf, others) = certificates.split_first()?;
    let mut others: Vec<_> = others.iter().filter_map(|certificate| parse_fields(certificate)).collect();
    let CertificateFields { mut issuer, not_after: mut expiry, .. } = parse_fields(leaf)?;
    while let Some(next) = others.iter().filter(|other| other.subject == issuer).max_by_key(|other| other.not_after) {
        let subject = std::mem::replace(&mut issuer, next.issuer.clone());
        expiry = expiry.min(next.not_after);
        others.retain(|other| other.subject != subject);
    }
    Some(expiry)
}

fn parse_fields(certificate: &[u8]) -> Option<CertificateFields> {
    let fields = sequence_elements(sequence_elements(certificate)?.first()?)?;
    // A certificate of version 1 has no version field.
    let has_version = fields.first()?.starts_with(&[VERSION_TAG]);
    let [_serial_number, _algorithm, issuer, validity, subject, ..] = &fields[usize::from(has_version)..] else {
        return None;
    };
    let not_after = yasna::parse_der(sequence_elements(validity)?.last()?, read_unix_time).ok()?.try_into().ok()?;
    Some(CertificateFields { issuer: issuer.clone(), subject: subject.clone(), not_after })
}

/// Returns the DER encoding of each element of a sequence.
fn sequence_elements(der: &[u8]) -> Option<Vec<Vec<u8>>> {
    yasna::parse_der(der, |sequence| sequence.collect_sequence_of(|element| element.read_der())).ok()
}

fn read_unix_time(time: BERReader<'_, '_>) -> ASN1Result<i64> {
    Ok(match time.lookahead_tag()? {
        TAG_UTCTIME => time.read_utctime()?.datetime().unix_timestamp(),
        _ => time.read_generalized_time()?.datetime().unix_timestamp(),
    })
}

#[cfg(test)]
mod tests {
    use rcgen::{CertificateParams, DnType, Issuer, KeyPair, date_time_ymd};

    use super::*;

    #[test]
    fn not_after_is_parsed_as_unix_time() {
        for (year, month, day, end) in [
            (2030, 1, 1, 1_893_456_000),
            (2028, 2, 29, 1_835_395_200),
            (2049, 12, 31, 2_524_521_600),
            (2050, 3, 1, 2_529_705_600),
        ] {
            let mut params = CertificateParams::default();
            params.not_after = date_time_ymd(year, month, day);
            let certificate = params.self_signed(&KeyPair::generate().unwrap()).unwrap();
            assert_eq!(chain_expiry(&[certificate.into()]), Some(end), "{year}-{month}-{day}");
        }
        assert_eq!(chain_expiry(&[b"nonsense"[..].into()]), None);
    }

    #[test]
    fn chain_expires_with_its_earliest_certificate() {
        let key = KeyPair::generate().unwrap();
        let params = |name: &str, year| {
            let mut params = CertificateParams::default();
            params.distinguished_name.push(DnType::CommonName, name);
            params.not_after = date_time_ymd(year, 1, 1);
            params
        };
        let issue = |&(name, issuer, year): &(&str, &str, i32)| {
            params(name, year).signed_by(&key, &Issuer::new(params(issuer, year), &key)).unwrap().into()
        };
        let (node, ca, root) = (("node", "ca", 2040), ("ca", "root", 2050), ("root", "root", 2060));
        for (certificates, year) in [
            (&[node, ca, root][..], 2040),
            (&[node, ("ca", "root", 2030), root], 2030),
            (&[node, ca, ("root", "root", 2031)], 2031),
            (&[node, ca, ("root", "root", 2031), root], 2040),
            (&[node, ("old", "old", 2030), ca, root], 2040),
        ] {
            let expected = u64::try_from(date_time_ymd(year, 1, 1).unix_timestamp()).ok();
            assert_eq!(chain_expiry(&certificates.iter().map(issue).collect::<Vec<_>>()), expected, "{certificates:?}");
        }
    }
}
