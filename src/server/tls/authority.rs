//! The cluster's certificate authority.
//!
//! Its key is derived from the cluster key, and its signatures are deterministic (RFC 6979). Every
//! node therefore has the same CA certificate, byte for byte, without storing or replicating it.

use std::time::Duration;

use p256::ecdsa::signature::Signer as _;
use p256::ecdsa::{Signature, SigningKey};
use quorate_api::client::Fingerprint;
use quorate_raft::codec::ClusterKey;
use quorate_runtime::authority::common_name;
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa,
    Issuer, KeyPair, KeyUsagePurpose, PKCS_ECDSA_P256_SHA256, PublicKeyData, SignatureAlgorithm,
    date_time_ymd,
};
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer, UnixTime};

/// The HKDF label of the CA's key. Changing it would invalidate every pinned fingerprint.
const LABEL: &[u8] = b"quorate https ca 1";

const DAY: u64 = 24 * 60 * 60;

/// How long a node's certificate is valid, in seconds.
const LIFETIME: u64 = 90 * DAY;

/// The age in seconds at which a node replaces its certificate.
pub(super) const RENEW_AFTER: u64 = 30 * DAY;

/// How long before its issue a certificate is valid, in seconds, for clients with a slow clock.
pub(super) const BACKDATE: u64 = DAY;

/// The CA of one cluster key.
#[derive(Debug)]
pub struct Authority {
    issuer: Issuer<'static, CaKey>,
    pub certificate: CertificateDer<'static>,
    pub fingerprint: Fingerprint,
}

impl Authority {
    /// Derives the CA from a cluster key.
    pub fn of(key: &ClusterKey) -> Self {
        let key = CaKey::derive(key);
        let fingerprint = Fingerprint::of_key(&key.subject_public_key_info());
        let mut params = named(&common_name(&fingerprint));
        params.not_before = date_time_ymd(2000, 1, 1);
        params.not_after = date_time_ymd(2200, 1, 1);
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        let certificate = params.self_signed(&key).expect("the parameters are constant").into();
        Self { issuer: Issuer::new(params, key), certificate, fingerprint }
    }

    /// Returns the fingerprint of a key's CA, without signing its certificate.
    pub(crate) fn fingerprint_of(key: &ClusterKey) -> Fingerprint {
        Fingerprint::of_key(&CaKey::derive(key).subject_public_key_info())
    }

    /// Issues a server certificate for host names and IP addresses, with a new key.
    pub(super) fn issue(
        &self,
        names: &[String],
        now: UnixTime,
    ) -> Result<(CertificateDer<'static>, PrivateKeyDer<'static>), rcgen::Error> {
        let at = |seconds| date_time_ymd(1970, 1, 1) + Duration::from_secs(seconds);
        let mut params = named("Quorate node");
        params.subject_alt_names = CertificateParams::new(names)?.subject_alt_names;
        params.not_before = at(now.as_secs().saturating_sub(BACKDATE));
        params.not_after = at(now.as_secs() + LIFETIME);
        params.is_ca = IsCa::ExplicitNoCa;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        // Apple's verifier requires the purpose, and Python 3.13 the authority key identifier.
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
        params.use_authority_key_identifier_extension = true;
        let key = KeyPair::generate()?;
        Ok((params.signed_by(&key, &self.issuer)?.into(), key.into()))
    }
}

fn named(common_name: &str) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, common_name);
    params
}

struct CaKey {
    secret: SigningKey,
    /// The uncompressed point.
    public: Vec<u8>,
}

impl CaKey {
    fn derive(key: &ClusterKey) -> Self {
        // One candidate in four billion is not a valid scalar.
        let candidates = (0..=u8::MAX).map(|counter| key.derive(&[LABEL, &[counter]].concat()));
        let mut valid = candidates.filter_map(|bytes| SigningKey::from_slice(&bytes).ok());
        let secret = valid.next().expect("one of 256 candidates is valid");
        let public = secret.verifying_key().to_sec1_point(false).as_bytes().to_vec();
        Self { secret, public }
    }
}

impl PublicKeyData for CaKey {
    fn der_bytes(&self) -> &[u8] {
        &self.public
    }

    fn algorithm(&self) -> &'static SignatureAlgorithm {
        &PKCS_ECDSA_P256_SHA256
    }
}

impl rcgen::SigningKey for CaKey {
    fn sign(&self, message: &[u8]) -> Result<Vec<u8>, rcgen::Error> {
        let signature: Signature = self.secret.sign(message);
        Ok(signature.to_der().as_bytes().to_vec())
    }
}
