//! Finds the time at which a certificate chain expires (RFC 5280).

use std::time::Duration;

use rustls::pki_types::CertificateDer;

use super::error_messages::format_seconds;

/// The same as in the alert `LeaseholdCertificateEnds`.
const WARNING_PERIOD: Duration = Duration::from_secs(7 * 86_400);
const VERSION_TAG: u8 = 0xa0;
const UTC_TIME_TAG: u8 = 0x17;

struct CertificateFields<'a> {
    issuer: &'a [u8],
    subject: &'a [u8],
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
        let subject = std::mem::replace(&mut issuer, next.issuer);
        expiry = expiry.min(next.not_after);
        others.retain(|other| other.subject != subject);
    }
    Some(expiry)
}

fn parse_fields(certificate: &[u8]) -> Option<CertificateFields<'_>> {
    let (_, certificate, _) = split_der_element(certificate)?;
    let (_, mut rest, _) = split_der_element(certificate)?;
    if rest.first() == Some(&VERSION_TAG) {
        rest = split_der_element(rest)?.2;
    }
    // Skip the serial number and the signature algorithm.
    let (_, issuer, rest) = split_der_element(split_der_element(split_der_element(rest)?.2)?.2)?;
    let (_, validity, rest) = split_der_element(rest)?;
    let (_, subject, _) = split_der_element(rest)?;
    let (tag, end, _) = split_der_element(split_der_element(validity)?.2)?;
    Some(CertificateFields { issuer, subject, not_after: parse_asn1_time(tag, str::from_utf8(end).ok()?)? })
}

/// Returns the tag and contents of the first DER element, and the remaining bytes.
fn split_der_element(der: &[u8]) -> Option<(u8, &[u8], &[u8])> {
    let [tag, length, rest @ ..] = der else { return None };
    let (length, rest) = match length {
        0..0x80 => (usize::from(*length), rest),
        _ => {
            let (bytes, rest) =
                rest.split_at_checked(usize::from(length & 0x7f)).filter(|(bytes, _)| bytes.len() < 5)?;
            (bytes.iter().fold(0, |length, byte| length << 8 | usize::from(*byte)), rest)
        }
    };
    let (content, after) = rest.split_at_checked(length)?;
    Some((*tag, content, after))
}

/// Parses `YYMMDDhhmmssZ` (years 1950 to 2049) or `YYYYMMDDhhmmssZ` into seconds since the Unix epoch.
fn parse_asn1_time(tag: u8, text: &str) -> Option<u64> {
    let (year, rest) = text.split_at_checked(if tag == UTC_TIME_TAG { 2 } else { 4 })?;
    let year: u64 = year.parse().ok()?;
    let year = match (tag, year) {
        (UTC_TIME_TAG, 0..50) => 2000 + year,
        (UTC_TIME_TAG, _) => 1900 + year,
        _ => year,
    };
    let part = |at: usize| rest.get(at..at + 2)?.parse::<u64>().ok();
    let (month, day) = (part(0)?, part(2)?);
    // Compute days since 1970. Treating March as the first month puts the leap day at the end of the year.
    let (years, months) = if month > 2 { (year, month - 3) } else { (year.checked_sub(1)?, month + 9) };
    let days = 365 * years + years / 4 - years / 100 + years / 400 + (153 * months + 2) / 5 + day;
    Some(days.checked_sub(719_469)? * 86_400 + part(4)? * 3_600 + part(6)? * 60 + part(8)?)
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
