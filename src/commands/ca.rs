//! `cluster ca`: prints the certificate of the cluster's CA.

use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use quorate_cli::render::stdio::stdout;
use quorate_cli::session::connect;
use quorate_cli::session::exit::{Exit, Failure};
use quorate_cli::session::options::Global;
use quorate_client::{Client, Fingerprint};
use quorate_runtime::authority::{common_name, pem};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::pki_types::{CertificateDer, ServerName};

/// Timeout of a handshake with one node.
const HANDSHAKE_MAX: Duration = Duration::from_secs(3);

/// Arguments of `quorate cluster ca`.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct CaArgs {
    /// Derive the CA from a cluster key file instead of asking a server
    #[arg(long, value_name = "FILE")]
    cluster_key: Option<PathBuf>,
    /// Print the fingerprint for --ca-fingerprint instead of the certificate
    #[arg(long)]
    fingerprint: bool,
}

/// Prints the CA of each cluster key. There are several keys only during a rotation.
///
/// # Errors
///
/// Fails if the key file is unusable, or no trusted server presents the cluster's CA.
pub(crate) async fn ca(global: &Global, args: &CaArgs) -> anyhow::Result<Exit> {
    let certificates = match &args.cluster_key {
        Some(file) => derive(file)?,
        None => fetch(&connect::cluster_client(global).await?).await?,
    };
    let mut out = stdout();
    if args.fingerprint {
        let all = certificates.iter().filter_map(|one| Fingerprint::of_certificate(one));
        writeln!(out, "{}", all.map(|one| one.to_string()).collect::<Vec<_>>().join(","))?;
    } else {
        certificates.iter().try_for_each(|one| out.write_all(pem(one).as_bytes()))?;
    }
    out.flush()?;
    Ok(Exit::Done)
}

#[cfg(node)]
fn derive(file: &Path) -> anyhow::Result<Vec<CertificateDer<'static>>> {
    let keys = crate::daemon::cluster_key::read(file)?;
    Ok(keys.iter().map(|key| quorate_server::tls::Authority::of(key).certificate).collect())
}

#[cfg(not(node))]
fn derive(_: &Path) -> anyhow::Result<Vec<CertificateDer<'static>>> {
    Err(super::absent::refusal("--cluster-key", "omit it, to ask a server for the CA"))
}

/// Whether a certificate has the name and the key of a cluster CA. This verifies nothing.
fn is_cluster_ca(certificate: &[u8]) -> bool {
    let Some(fingerprint) = Fingerprint::of_certificate(certificate) else { return false };
    let name = common_name(&fingerprint);
    certificate.windows(name.len()).any(|part| part == name.as_bytes())
}

/// Returns the CA certificates from the chain of a verified server.
async fn fetch(client: &Client) -> anyhow::Result<Vec<CertificateDer<'static>>> {
    if !client.is_encrypted() {
        let failure = Failure::new(Exit::Usage, "cannot fetch the CA over unencrypted HTTP");
        let hint = "use an https:// address with --ca-fingerprint, or on a node pass \
                    --cluster-key DATA/cluster.key";
        return Err(failure.hint(hint).into());
    }
    // An ordinary request reports an untrusted server with the usual error and hint.
    client.version().await?;
    let connector = TlsConnector::from(Arc::new(client.trust().client_config()));
    for address in client.addresses() {
        let handshake = tokio::time::timeout(HANDSHAKE_MAX, chain(&connector, address));
        let Ok(Ok(mut chain)) = handshake.await else { continue };
        chain.retain(|certificate| is_cluster_ca(certificate));
        if !chain.is_empty() {
            return Ok(chain);
        }
    }
    let failure = Failure::new(Exit::NotFound, "no server presents the cluster's CA");
    Err(failure.hint("with --tls-cert, get the CA from the issuer of that certificate").into())
}

async fn chain(
    connector: &TlsConnector,
    address: &str,
) -> anyhow::Result<Vec<CertificateDer<'static>>> {
    let address = connect::host_and_port(address);
    let name = ServerName::try_from(connect::host(&address).to_owned())?;
    let stream = connector.connect(name, TcpStream::connect(&address).await?).await?;
    Ok(stream.get_ref().1.peer_certificates().context("the server sent no certificate")?.to_vec())
}
