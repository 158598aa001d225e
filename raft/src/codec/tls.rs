//! TLS 1.3 for connections between nodes and workers.
//!
//! TLS provides only the encryption. The server presents a throwaway raw public key (RFC 7250),
//! which identifies nobody. Both ends then authenticate inside the connection, with proofs that
//! cover its [`Binding`]. A relay that terminates TLS has two connections with different bindings,
//! so it cannot pass a proof on. No certificate is involved, so nothing expires.

use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::{Arc, LazyLock};

use ring::rand::SystemRandom;
use ring::signature::Ed25519KeyPair;
use tokio_rustls::rustls::client::Resumption;
use tokio_rustls::rustls::client::danger::{
    HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier,
};
use tokio_rustls::rustls::crypto::ring::sign;
use tokio_rustls::rustls::crypto::{self, CryptoProvider};
use tokio_rustls::rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use tokio_rustls::rustls::server::{AlwaysResolvesServerRawPublicKeys, ClientHello};
use tokio_rustls::rustls::sign::CertifiedKey;
use tokio_rustls::rustls::version::TLS13;
use tokio_rustls::rustls::{
    ClientConfig, ConnectionCommon, DigitallySignedStruct, Error, ServerConfig, SignatureScheme,
};
use tokio_rustls::{StartHandshake, TlsConnector};

use super::FrameError;
use crate::platform::Stream;

/// The ALPN protocol of callers that authenticate with the cluster key.
pub(super) const MEMBER: &[u8] = b"quorate/1";

/// The ALPN protocol of workers that authenticate with their own credential.
pub(super) const WORKER: &[u8] = b"quorate-worker/1";

/// The exporter label that RFC 9266 defines.
const BINDING_LABEL: &[u8] = b"EXPORTER-Channel-Binding";

/// A value that only the two ends of one TLS connection share: its `tls-exporter` channel binding.
pub(super) type Binding = [u8; 32];

static PROVIDER: LazyLock<Arc<CryptoProvider>> = LazyLock::new(|| Arc::new(tls_provider()));

static SERVER: LazyLock<Result<Arc<ServerConfig>, Error>> = LazyLock::new(server_config);

/// The cryptography of every TLS connection of a node or a worker.
#[must_use]
#[expect(deprecated, reason = "the other provider adds a second cryptography library")]
pub fn tls_provider() -> CryptoProvider {
    crypto::ring::default_provider()
}

/// Whether a TLS connection is from a node or a worker. Any other is HTTPS.
#[must_use]
pub fn is_internal(hello: &ClientHello<'_>) -> bool {
    hello.alpn().is_some_and(|mut offered| offered.any(|name| name == MEMBER || name == WORKER))
}

/// Starts TLS as the client. The peer is not authenticated.
pub(super) async fn connect(
    stream: Box<dyn Stream>,
    protocol: &[u8],
) -> Result<(Box<dyn Stream>, Binding), FrameError> {
    let config = client_config(protocol).map_err(io::Error::other)?;
    // The name is not verified, and an IP address is not sent.
    let name = ServerName::from(IpAddr::V4(Ipv4Addr::UNSPECIFIED));
    let stream = match TlsConnector::from(Arc::new(config)).connect(name, stream).await {
        Ok(stream) if stream.get_ref().1.alpn_protocol() == Some(protocol) => stream,
        Ok(_) => return Err(FrameError::NotQuorate),
        Err(error) if error.kind() == io::ErrorKind::InvalidData => {
            return Err(FrameError::Refused(format!(
                "TLS handshake failed ({error}): the peer must be a Quorate server, and a \
                 proxy in between must not terminate TLS"
            )));
        }
        Err(error) => return Err(error.into()),
    };
    let binding = binding(stream.get_ref().1)?;
    Ok((Box::new(stream), binding))
}

/// Completes TLS as the server. Also returns whether the caller chose the [`WORKER`] protocol.
pub(super) async fn accept<S: Stream + 'static>(
    start: StartHandshake<S>,
) -> Result<(Box<dyn Stream>, Binding, bool), FrameError> {
    let config = SERVER.clone().map_err(io::Error::other)?;
    let stream = start.into_stream(config).await?;
    let session = stream.get_ref().1;
    let is_worker = session.alpn_protocol().ok_or(FrameError::NotQuorate)? == WORKER;
    let binding = binding(session)?;
    Ok((Box::new(stream), binding, is_worker))
}

fn binding<Side>(session: &ConnectionCommon<Side>) -> io::Result<Binding> {
    session.export_keying_material([0; 32], BINDING_LABEL, None).map_err(io::Error::other)
}

fn client_config(protocol: &[u8]) -> Result<ClientConfig, Error> {
    let mut config = ClientConfig::builder_with_provider(Arc::clone(&PROVIDER))
        .with_protocol_versions(&[&TLS13])?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(AnyPublicKey))
        .with_no_client_auth();
    config.alpn_protocols = vec![protocol.to_vec()];
    config.resumption = Resumption::disabled();
    Ok(config)
}

fn server_config() -> Result<Arc<ServerConfig>, Error> {
    let pkcs8 = Ed25519KeyPair::generate_pkcs8(&SystemRandom::new());
    let pkcs8 = pkcs8.map_err(|_| Error::FailedToGetRandomBytes)?;
    let key = sign::any_eddsa_type(&pkcs8.as_ref().into())?;
    let public = key.public_key().ok_or(Error::NoCertificatesPresented)?.to_vec();
    let key = Arc::new(CertifiedKey::new(vec![public.into()], key));
    let mut config = ServerConfig::builder_with_provider(Arc::clone(&PROVIDER))
        .with_protocol_versions(&[&TLS13])?
        .with_no_client_auth()
        .with_cert_resolver(Arc::new(AlwaysResolvesServerRawPublicKeys::new(key)));
    config.alpn_protocols = vec![MEMBER.to_vec(), WORKER.to_vec()];
    config.send_tls13_tickets = 0;
    Ok(Arc::new(config))
}

/// Accepts any public key that signed the handshake.
#[derive(Debug)]
struct AnyPublicKey;

impl ServerCertVerifier for AnyPublicKey {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Err(Error::General("TLS 1.2 is not supported".to_owned()))
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        key: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let (key, algorithms) = (key.as_ref().into(), &PROVIDER.signature_verification_algorithms);
        crypto::verify_tls13_signature_with_raw_key(message, &key, signed, algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        vec![SignatureScheme::ED25519]
    }

    fn requires_raw_public_keys(&self) -> bool {
        true
    }
}
