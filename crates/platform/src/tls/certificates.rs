//! Certificates that a node issues from the cluster secret. They are never written to disk.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use rand::RngExt;
use rcgen::{
    BasicConstraints, Certificate, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer,
    KeyPair, KeyUsagePurpose, PKCS_ECDSA_P256_SHA256, SanType, SerialNumber, date_time_ymd,
};
use rustls::SignatureScheme;
use rustls::client::ResolvesClientCert;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::{PrivateKeyDer, PrivatePkcs8KeyDer, UnixTime};
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;

use super::secret::ClusterSecret;
use crate::random;

/// The prefix of the CA's common name, which is followed by the name of the secret.
pub(super) const CA_NAME_PREFIX: &str = "Leasehold secret ";
/// The fixed time at which nodes verify each other's certificates. Every issued certificate is valid at this time, so a
/// wrong or jumping clock cannot isolate a node.
pub(super) const PEER_VERIFICATION_TIME: UnixTime = UnixTime::since_unix_epoch(Duration::from_secs(1_796_083_200));
const DAY: Duration = Duration::from_secs(24 * 60 * 60);
/// The lifetime of an issued certificate. Clients accept a certificate as long as their clock is off by less than this.
pub(super) const CERTIFICATE_LIFETIME: Duration = Duration::from_secs(2 * 365 * 24 * 60 * 60);
/// The number of certificates at which the cache is cleared. A limit is needed because clients can request any name.
const CACHED_CERTIFICATES_MAX: usize = 256;

/// Returns the CA certificate whose key is the secret. Each call signs a new but equivalent certificate.
pub(super) fn ca_certificate(secret: &ClusterSecret) -> Result<Certificate, rcgen::Error> {
    ca_params(secret).self_signed(&secret.key_pair()?)
}

fn ca_params(secret: &ClusterSecret) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.serial_number = Some(random_serial());
    params.distinguished_name = distinguished_name(CA_NAME_PREFIX.to_owned() + &secret.name());
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    (params.not_before, params.not_after) = (date_time_ymd(1970, 1, 1), date_time_ymd(9999, 12, 31));
    params
}

/// Returns a random serial number. Firefox rejects two different certificates with the same issuer and serial number,
/// and by default rcgen derives the number from the key, which all certificates of a node share.
fn random_serial() -> SerialNumber {
    SerialNumber::from_slice(&random::rng().random::<[u8; 16]>())
}

fn distinguished_name(name: String) -> DistinguishedName {
    let mut names = DistinguishedName::new();
    names.push(DnType::CommonName, name);
    names
}

/// Issues certificates on demand for the server names that clients request.
pub(super) struct CertificateIssuer {
    provider: Arc<CryptoProvider>,
    issuer: Issuer<'static, KeyPair>,
    key: KeyPair,
    /// Names included in every certificate, in addition to the one that the client requests.
    extra_names: Vec<String>,
    cache: Mutex<CertificateCache>,
}

#[derive(Default)]
struct CertificateCache {
    /// The day on which the cached certificates were issued, in days since the Unix epoch.
    issued_on_day: u64,
    /// The local addresses on which clients have connected.
    local_addresses: BTreeSet<IpAddr>,
    by_name: BTreeMap<String, Arc<CertifiedKey>>,
}

impl std::fmt::Debug for CertificateIssuer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Certificates").field("names", &self.extra_names).finish_non_exhaustive()
    }
}

impl CertificateIssuer {
    pub(super) fn new(
        provider: Arc<CryptoProvider>,
        secret: &ClusterSecret,
        extra_names: Vec<String>,
    ) -> Result<Self, rcgen::Error> {
        let issuer = Issuer::new(ca_params(secret), secret.key_pair()?);
        let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?;
        Ok(Self { provider, issuer, key, extra_names, cache: Mutex::default() })
    }

    /// Adds a local address to all future certificates. A client that dials an IP address sends no SNI, so certificates
    /// list every address on which a client has connected.
    pub(super) fn add_local_address(&self, address: IpAddr) {
        let mut cache = self.cache.lock();
        if cache.local_addresses.insert(address.to_canonical()) {
            cache.by_name.clear();
        }
    }

    /// Returns the certificate for `name`, which is reissued daily.
    fn certificate_for(&self, name: &str, now: UnixTime) -> Option<Arc<CertifiedKey>> {
        let mut cache = self.cache.lock();
        let day = now.as_secs() / DAY.as_secs();
        if cache.issued_on_day != day || cache.by_name.len() >= CACHED_CERTIFICATES_MAX {
            cache.issued_on_day = day;
            cache.by_name.clear();
        }
        if let Some(cached) = cache.by_name.get(name) {
            return Some(Arc::clone(cached));
        }
        let certificate = Arc::new(self.issue(name, &cache.local_addresses, now).ok()?);
        cache.by_name.insert(name.to_owned(), Arc::clone(&certificate));
        Some(certificate)
    }

    fn issue(&self, name: &str, addresses: &BTreeSet<IpAddr>, now: UnixTime) -> Result<CertifiedKey, rustls::Error> {
        let failed = |error: rcgen::Error| rustls::Error::General(error.to_string());
        let mut params = CertificateParams::default();
        params.serial_number = Some(random_serial());
        params.distinguished_name = distinguished_name("Leasehold node".to_owned());
        let hosts =
            self.extra_names.iter().map(String::as_str).chain(["localhost", name]).filter(|name| !name.is_empty());
        let hosts: BTreeSet<&str> = hosts.collect();
        for host in hosts {
            params.subject_alt_names.push(match host.parse::<IpAddr>() {
                Ok(address) => SanType::IpAddress(address),
                Err(_) => SanType::DnsName(host.try_into().map_err(failed)?),
            });
        }
        params.subject_alt_names.extend(addresses.iter().copied().map(SanType::IpAddress));
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        params.use_authority_key_identifier_extension = true;
        params.not_before = date_time_ymd(1970, 1, 1);
        // A node whose clock is far behind must not issue a certificate that other machines consider expired.
        let from = Duration::from_secs(now.as_secs().max(PEER_VERIFICATION_TIME.as_secs()));
        params.not_after = date_time_ymd(1970, 1, 1) + from + CERTIFICATE_LIFETIME;
        let certificate = params.signed_by(&self.key, &self.issuer).map_err(failed)?;
        let key = PrivateKeyDer::Pkcs8(PrivatePkcs8KeyDer::from(self.key.serialize_der()));
        CertifiedKey::from_der(vec![certificate.der().clone()], key, &self.provider)
    }
}

impl ResolvesServerCert for CertificateIssuer {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        self.certificate_for(hello.server_name().unwrap_or_default(), UnixTime::now())
    }
}

impl ResolvesClientCert for CertificateIssuer {
    fn resolve(&self, _: &[&[u8]], _: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        self.certificate_for("", UnixTime::now())
    }

    fn has_certs(&self) -> bool {
        true
    }
}

#[cfg(test)]
mod tests {
    use rustls::RootCertStore;
    use rustls::client::danger::ServerCertVerifier as _;
    use rustls::pki_types::ServerName;

    use super::super::verify::{CertificateVerifier, NamePolicy};
    use super::*;

    fn years_after_epoch(years: u64) -> UnixTime {
        UnixTime::since_unix_epoch(DAY * u32::try_from(years * 365 + years / 4).unwrap())
    }

    /// Extracts the serial number. It follows the version, which is the first `[0]` element of a certificate.
    fn serial_of(der: &[u8]) -> Vec<u8> {
        let at = der.windows(6).position(|bytes| bytes == [0xa0, 3, 2, 1, 2, 2]).unwrap() + 6;
        der[at + 1..][..usize::from(der[at])].to_vec()
    }

    #[test]
    fn serial_numbers_are_unique() {
        let secret = ClusterSecret::generate().unwrap();
        let issuer = CertificateIssuer::new(super::super::crypto_provider(), &secret, Vec::new()).unwrap();
        let node_certificates = [("a", 57), ("b", 57), ("a", 58)]
            .map(|(name, year)| issuer.certificate_for(name, years_after_epoch(year)).unwrap());
        let mut serials: BTreeSet<Vec<u8>> = node_certificates.iter().map(|one| serial_of(&one.cert[0])).collect();
        serials.extend([(); 2].map(|()| serial_of(ca_certificate(&secret).unwrap().der())));
        assert_eq!(serials.len(), 5, "{serials:02x?}");
    }

    #[test]
    fn certificates_are_accepted_despite_years_of_clock_skew() {
        let (provider, secret) = (super::super::crypto_provider(), ClusterSecret::generate().unwrap());
        let mut roots = RootCertStore::empty();
        roots.add(ca_certificate(&secret).unwrap().der().clone()).unwrap();
        let roots = Arc::new(roots);
        let issuer =
            CertificateIssuer::new(Arc::clone(&provider), &secret, vec!["locks.example.org".to_owned()]).unwrap();
        issuer.add_local_address("10.0.0.1".parse().unwrap());
        for node in [0, 30, 56, 90] {
            let certified = issuer.certificate_for("node.example.org", years_after_epoch(node)).unwrap();
            let [certificate] = certified.cert.as_slice() else { panic!("one certificate") };
            let accepts = |name_policy, fixed_time, name: &str, now| {
                let (provider, roots, roots_description) = (Arc::clone(&provider), Arc::clone(&roots), String::new());
                let name = ServerName::try_from(name.to_owned()).unwrap();
                let check = CertificateVerifier { provider, roots, roots_description, name_policy, fixed_time };
                check.verify_server_cert(certificate, &[], &name, &[], now).is_ok()
            };
            for peer in [0, 57, 200] {
                assert!(
                    accepts(NamePolicy::Unchecked, Some(PEER_VERIFICATION_TIME), "x", years_after_epoch(peer)),
                    "peer year {peer}, issued in {node}"
                );
            }
            for name in ["node.example.org", "locks.example.org", "localhost", "10.0.0.1"] {
                assert!(accepts(NamePolicy::DialedHost, None, name, years_after_epoch(57)), "{name}, issued in {node}");
                assert!(
                    accepts(NamePolicy::DialedHost, None, name, years_after_epoch(1)),
                    "{name}, issued in {node}, slow clock"
                );
            }
            assert!(!accepts(NamePolicy::DialedHost, None, "other.example.org", years_after_epoch(57)));
            assert!(
                !accepts(NamePolicy::DialedHost, None, "localhost", years_after_epoch(node.max(57) + 4)),
                "it expires"
            );
        }
    }
}
