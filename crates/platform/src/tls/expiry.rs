//! Extracts the expiry time from a certificate (RFC 5280).

const VERSION_TAG: u8 = 0xa0;
const UTC_TIME_TAG: u8 = 0x17;

/// Returns the certificate's `notAfter` in seconds since the Unix epoch, or `None` if it cannot be parsed.
pub(super) fn parse_not_after(certificate: &[u8]) -> Option<u64> {
    let (_, certificate, _) = split_der_element(certificate)?;
    let (_, mut rest, _) = split_der_element(certificate)?;
    if rest.first() == Some(&VERSION_TAG) {
        rest = split_der_element(rest)?.2;
    }
    // Skip the serial number, the signature algorithm and the issuer.
    for _ in 0..3 {
        rest = split_der_element(rest)?.2;
    }
    let (_, validity, _) = split_der_element(rest)?;
    let (tag, end, _) = split_der_element(split_der_element(validity)?.2)?;
    parse_asn1_time(tag, str::from_utf8(end).ok()?)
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
    use rcgen::{CertificateParams, KeyPair, date_time_ymd};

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
            assert_eq!(parse_not_after(certificate.der()), Some(end), "{year}-{month}-{day}");
        }
        assert_eq!(parse_not_after(b"nonsense"), None);
    }
}
