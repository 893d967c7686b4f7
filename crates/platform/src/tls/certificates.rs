//! The certificates that a node makes from the secret of its cluster. They are never written to a disk.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use rand::Rng;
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

/// What the name of an authority begins with. The name of its secret follows.
pub(super) const AUTHORITY: &str = "Leasehold secret ";
/// When nodes check each other's certificates, they take this for the present time. All are valid then, so a clock that
/// is wrong or jumps cuts no node off.
pub(super) const PEERS_TIME: UnixTime = UnixTime::since_unix_epoch(Duration::from_secs(1_796_083_200));
const DAY: Duration = Duration::from_secs(24 * 60 * 60);
/// Clients with a clock that is off by nearly so much still accept a certificate.
pub(super) const LIFE: Duration = Duration::from_secs(2 * 365 * 24 * 60 * 60);
/// A client can ask for any name. Beyond so many, all are forgotten and made anew.
const NAMES_MAX: usize = 256;

/// Returns the certificate of the authority whose key is the secret. Each call signs it anew; all mean the same.
pub(super) fn authority(secret: &ClusterSecret) -> Result<Certificate, rcgen::Error> {
    authority_params(secret).self_signed(&secret.key_pair()?)
}

fn authority_params(secret: &ClusterSecret) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.serial_number = Some(random_serial());
    params.distinguished_name = named(AUTHORITY.to_owned() + &secret.name());
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    (params.not_before, params.not_after) = (date_time_ymd(1970, 1, 1), date_time_ymd(9999, 12, 31));
    params
}

/// Firefox rejects two different certificates with the same issuer and serial number. By default, rcgen derives the
/// number from the key, which all certificates of a node share.
fn random_serial() -> SerialNumber {
    SerialNumber::from_slice(&random::rng().random::<[u8; 16]>())
}

fn named(name: String) -> DistinguishedName {
    let mut names = DistinguishedName::new();
    names.push(DnType::CommonName, name);
    names
}

/// Makes certificates for the names that are asked for.
pub(super) struct Certificates {
    provider: Arc<CryptoProvider>,
    issuer: Issuer<'static, KeyPair>,
    key: KeyPair,
    /// Names that clients dial, beside those that they ask for.
    names: Vec<String>,
    made: Mutex<Made>,
}

#[derive(Default)]
struct Made {
    /// The day on which they were made.
    day: u64,
    /// Where clients have reached this process.
    addresses: BTreeSet<IpAddr>,
    by_name: BTreeMap<String, Arc<CertifiedKey>>,
}

impl std::fmt::Debug for Certificates {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Certificates").field("names", &self.names).finish_non_exhaustive()
    }
}

impl Certificates {
    pub(super) fn new(
        provider: Arc<CryptoProvider>,
        secret: &ClusterSecret,
        names: Vec<String>,
    ) -> Result<Self, rcgen::Error> {
        let issuer = Issuer::new(authority_params(secret), secret.key_pair()?);
        Ok(Self {
            provider,
            issuer,
            key: KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?,
            names,
            made: Mutex::default(),
        })
    }

    /// A client that names no host has dialled an address. So certificates have all addresses at which clients came.
    pub(super) fn reached_at(&self, address: IpAddr) {
        let mut made = self.made.lock();
        if made.addresses.insert(address.to_canonical()) {
            made.by_name.clear();
        }
    }

    /// The certificate for this name. Made anew each day.
    fn for_name(&self, name: &str, now: UnixTime) -> Option<Arc<CertifiedKey>> {
        let mut made = self.made.lock();
        let day = now.as_secs() / DAY.as_secs();
        if made.day != day || made.by_name.len() >= NAMES_MAX {
            made.day = day;
            made.by_name.clear();
        }
        if let Some(known) = made.by_name.get(name) {
            return Some(Arc::clone(known));
        }
        let certificate = Arc::new(self.make(name, &made.addresses, now).ok()?);
        made.by_name.insert(name.to_owned(), Arc::clone(&certificate));
        Some(certificate)
    }

    fn make(&self, name: &str, addresses: &BTreeSet<IpAddr>, now: UnixTime) -> Result<CertifiedKey, rustls::Error> {
        let failed = |error: rcgen::Error| rustls::Error::General(error.to_string());
        let mut params = CertificateParams::default();
        params.serial_number = Some(random_serial());
        params.distinguished_name = named("Leasehold node".to_owned());
        let hosts = self.names.iter().map(String::as_str).chain(["localhost", name]).filter(|name| !name.is_empty());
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
        // A clock that is far behind must not make a certificate that has run out by the others' clocks.
        let from = Duration::from_secs(now.as_secs().max(PEERS_TIME.as_secs()));
        params.not_after = date_time_ymd(1970, 1, 1) + from + LIFE;
        let certificate = params.signed_by(&self.key, &self.issuer).map_err(failed)?;
        let key = PrivateKeyDer::Pkcs8(PrivatePkcs8KeyDer::from(self.key.serialize_der()));
        CertifiedKey::from_der(vec![certificate.der().clone()], key, &self.provider)
    }
}

impl ResolvesServerCert for Certificates {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        self.for_name(hello.server_name().unwrap_or_default(), UnixTime::now())
    }
}

impl ResolvesClientCert for Certificates {
    fn resolve(&self, _: &[&[u8]], _: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        self.for_name("", UnixTime::now())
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

    use super::super::verify::{Check, Named};
    use super::*;

    fn years(years: u64) -> UnixTime {
        UnixTime::since_unix_epoch(DAY * u32::try_from(years * 365 + years / 4).unwrap())
    }

    /// The serial number follows the version, which is the first `[0]` of a certificate.
    fn serial_of(der: &[u8]) -> Vec<u8> {
        let at = der.windows(6).position(|bytes| bytes == [0xa0, 3, 2, 1, 2, 2]).unwrap() + 6;
        der[at + 1..][..usize::from(der[at])].to_vec()
    }

    #[test]
    fn no_two_certificates_share_a_serial_number() {
        let secret = ClusterSecret::generate().unwrap();
        let made = Certificates::new(super::super::provider(), &secret, Vec::new()).unwrap();
        let of_node = [("a", 57), ("b", 57), ("a", 58)].map(|(name, year)| made.for_name(name, years(year)).unwrap());
        let mut serials: BTreeSet<Vec<u8>> = of_node.iter().map(|one| serial_of(&one.cert[0])).collect();
        serials.extend([(); 2].map(|()| serial_of(authority(&secret).unwrap().der())));
        assert_eq!(serials.len(), 5, "{serials:02x?}");
    }

    #[test]
    fn a_clock_that_is_years_off_shuts_nobody_out() {
        let (provider, secret) = (super::super::provider(), ClusterSecret::generate().unwrap());
        let mut roots = RootCertStore::empty();
        roots.add(authority(&secret).unwrap().der().clone()).unwrap();
        let roots = Arc::new(roots);
        let made = Certificates::new(Arc::clone(&provider), &secret, vec!["locks.example.org".to_owned()]).unwrap();
        made.reached_at("10.0.0.1".parse().unwrap());
        for node in [0, 30, 56, 90] {
            let certified = made.for_name("node.example.org", years(node)).unwrap();
            let [certificate] = certified.cert.as_slice() else { panic!("one certificate") };
            let accepts = |named, at, name: &str, now| {
                let (provider, roots, trusts) = (Arc::clone(&provider), Arc::clone(&roots), String::new());
                let name = ServerName::try_from(name.to_owned()).unwrap();
                let check = Check { provider, roots, trusts, named, at };
                check.verify_server_cert(certificate, &[], &name, &[], now).is_ok()
            };
            for peer in [0, 57, 200] {
                assert!(accepts(Named::Anyhow, Some(PEERS_TIME), "x", years(peer)), "a peer in {peer}, made in {node}");
            }
            for name in ["node.example.org", "locks.example.org", "localhost", "10.0.0.1"] {
                assert!(accepts(Named::AsDialled, None, name, years(57)), "{name}, made in {node}");
                assert!(accepts(Named::AsDialled, None, name, years(1)), "{name}, made in {node}, by an old clock");
            }
            assert!(!accepts(Named::AsDialled, None, "other.example.org", years(57)));
            assert!(!accepts(Named::AsDialled, None, "localhost", years(node.max(57) + 4)), "it does end");
        }
    }
}
