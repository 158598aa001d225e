//! Handshakes in memory, against certificates at chosen times.

use quorate_api::client::Trust;
use quorate_runtime::http::certificate_validity;
use rcgen::{CertificateParams, KeyPair, date_time_ymd};
use tokio_rustls::{TlsAcceptor, TlsConnector};

use super::*;

const DAY: u64 = 24 * 60 * 60;

fn node(keys: &[&str], files: Option<(&Path, &Path)>) -> Arc<Https> {
    let names = names(&["node-1:8780"], &[]).unwrap();
    Https::new(&cluster_keys(keys), names, files).unwrap().unwrap()
}

fn cluster_keys(keys: &[&str]) -> Vec<ClusterKey> {
    keys.iter().map(|key| ClusterKey::of(key)).collect()
}

fn pinning(key: &str) -> ClientConfig {
    Trust::fingerprints([Authority::of(&ClusterKey::of(key)).fingerprint]).client_config()
}

fn in_days(days: u64) -> UnixTime {
    UnixTime::since_unix_epoch(Duration::from_secs(UnixTime::now().as_secs() + days * DAY))
}

/// Returns the certificate that a client accepts from `server`, or its error.
async fn handshake(
    server: &Https,
    client: ClientConfig,
    name: &'static str,
) -> Result<CertificateDer<'static>, String> {
    let (near, far) = tokio::io::duplex(64 * 1024);
    let connect = TlsConnector::from(Arc::new(client)).connect(name.try_into().unwrap(), near);
    let (connected, _) =
        tokio::join!(connect, TlsAcceptor::from(server.server_config()).accept(far));
    let stream = connected.map_err(|error| error.to_string())?;
    Ok(stream.get_ref().1.peer_certificates().unwrap()[0].clone())
}

/// Returns a self-signed certificate for `api.example` and its key, in PEM.
fn self_signed(until_year: i32) -> (String, String) {
    let mut params = CertificateParams::new(["api.example".to_owned()]).unwrap();
    params.not_after = date_time_ymd(until_year, 1, 1);
    params.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
    let key = KeyPair::generate().unwrap();
    (params.self_signed(&key).unwrap().pem(), key.serialize_pem())
}

/// Users pin this value, so no release may derive another.
#[test]
fn ca_depends_only_on_the_cluster_key() {
    let [first, again, other] = ["a", "a", "b"].map(|key| Authority::of(&ClusterKey::of(key)));
    assert_eq!(
        first.fingerprint.to_string(),
        "sha256:3fa914be0fd12f117e6761febbb9ed27e026810f4a4119782e000d12618b2860"
    );
    assert_eq!(first.certificate, again.certificate);
    assert_ne!(first.fingerprint, other.fingerprint);
    assert_eq!(Fingerprint::of_certificate(&first.certificate), Some(first.fingerprint));
}

#[test]
fn certificate_lists_the_hosts_of_the_node_and_valid_extra_names() {
    let extra = ["API.example.", "*.q.example", "[fd00::2]"].map(str::to_owned);
    let found = names(&["node-1:8780", "0.0.0.0:8780", "[fd00::1]:8780"], &extra).unwrap();
    for name in "node-1 fd00::1 localhost 127.0.0.1 ::1 api.example *.q.example fd00::2".split(' ')
    {
        assert!(found.contains(&name.to_owned()), "{name} is not in {found:?}");
    }
    assert!(!found.contains(&"0.0.0.0".to_owned()));
    for bad in ["", "a:8780", "https://a", "a b", "0.0.0.0", "*"] {
        assert!(matches!(names(&[], &[bad.to_owned()]), Err(HttpsError::Name(_))), "{bad}");
    }
    assert!(names(&[], &vec!["a".to_owned(); 101]).is_err());
}

#[tokio::test]
async fn pin_accepts_only_a_certificate_that_the_pinned_key_signed() {
    // The chain contains the CA of "b", but "a" signs.
    let server = node(&["a", "b"], None);
    assert!(handshake(&server, pinning("a"), "node-1").await.is_ok());
    for key in ["b", "c"] {
        let refused = handshake(&server, pinning(key), "node-1").await.unwrap_err();
        assert!(refused.contains("UnknownIssuer"), "{refused}");
    }
    let refused = handshake(&server, pinning("a"), "node-2").await.unwrap_err();
    assert!(refused.contains("not valid for name"), "{refused}");
}

#[test]
fn certificate_is_renewed_before_it_expires_and_after_the_clock_is_set_back() {
    let (server, keys) = (node(&["a"], None), cluster_keys(&["a"]));
    let at = |days| {
        server.refresh(&keys, in_days(days)).unwrap();
        let own = server.served.lock().issued.as_ref().unwrap().cert[0].clone();
        let (from, until) = certificate_validity(&own).unwrap();
        assert!(from < in_days(days) && in_days(days + 59) < until, "after {days} days");
        own
    };
    assert_eq!(at(0), at(29));
    assert_ne!(at(29), at(31));
    assert_ne!(at(400), at(0));
}

#[tokio::test]
async fn nodes_verify_each_other_during_a_key_rotation() {
    let folder = tempfile::tempdir().unwrap();
    let (ca_file, follower) = (folder.path().join("ca.pem"), node(&["old"], None));
    let leader = node(&["new", "old"], None);
    follower.publish_ca(ca_file.clone());
    let client = follower.node_client_config().unwrap();
    assert!(handshake(&leader, client.clone(), "any").await.is_err());

    follower.refresh(&cluster_keys(&["old", "new"]), UnixTime::now()).unwrap();
    assert!(handshake(&leader, client, "any").await.is_ok());
    let both = Trust::certificates(&fs::read(&ca_file).unwrap()).unwrap();
    for server in [&leader, &follower] {
        assert!(handshake(server, both.client_config(), "localhost").await.is_ok());
    }

    leader.refresh(&cluster_keys(&["new"]), UnixTime::now()).unwrap();
    assert!(handshake(&follower, leader.node_client_config().unwrap(), "any").await.is_err());
}

#[tokio::test]
async fn reload_replaces_the_certificate_only_with_a_usable_pair() {
    let folder = tempfile::tempdir().unwrap();
    let (cert, key) = (folder.path().join("cert.pem"), folder.path().join("key.pem"));
    let write = |pair: (&str, &str)| {
        fs::write(&cert, pair.0).unwrap();
        fs::write(&key, pair.1).unwrap();
    };
    let [first, second, expired] = [2200, 2200, 2001].map(self_signed);
    write((&first.0, &first.1));
    let server = node(&["a"], Some((&cert, &key)));
    let serves = async |pem: &str| {
        server.refresh(&cluster_keys(&["a"]), UnixTime::now()).unwrap();
        let client = Trust::certificates(pem.as_bytes()).unwrap().client_config();
        handshake(&server, client, "api.example").await.is_ok()
    };
    let truncated = &second.0[..second.0.len() / 2];
    let unusable = [
        (&*second.0, &*first.1),
        (truncated, &second.1),
        (&second.0, ""),
        (&expired.0, &expired.1),
    ];
    for pair in unusable {
        write(pair);
        assert!(serves(&first.0).await, "{}", pair.0);
    }
    fs::remove_file(&cert).unwrap();
    assert!(serves(&first.0).await);
    write((&second.0, &second.1));
    assert!(serves(&second.0).await && !serves(&first.0).await);

    assert_eq!(server.fingerprint(), None);
    let other_node = node(&["a"], None).node_client_config().unwrap();
    assert!(handshake(&server, other_node, "any").await.is_ok());
}

#[tokio::test]
async fn trusted_self_signed_certificate_still_needs_valid_dates_and_the_right_name() {
    let folder = tempfile::tempdir().unwrap();
    let both = folder.path().join("both.pem");
    for (year, name, error) in [(2001, "api.example", "expired"), (2200, "other", "not valid for")]
    {
        let (cert, key) = self_signed(year);
        fs::write(&both, format!("{key}{cert}")).unwrap();
        let client = Trust::certificates(cert.as_bytes()).unwrap().client_config();
        let refused = handshake(&node(&[], Some((&both, &both))), client, name).await.unwrap_err();
        assert!(refused.contains(error), "{refused}");
    }
}
