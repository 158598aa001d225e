//! Selects and connects to a cluster, and resolves run arguments.

use std::net::IpAddr;
use std::path::PathBuf;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use axum::http::Method;
use futures_util::future::select_ok;
use quorate_client::{self as client, Client, TlsFailure};
use quorate_model::{Namespace, RunId};
use quorate_runtime::logging;

use super::context::{Cluster, Contexts};
use super::exit::{Exit, Failure, HTTPS_REQUIRED};
use super::options::Global;
use super::trust::Ca;
use super::{last_run, members, namespace, text_file};

/// The default server address.
pub(crate) const ADDRESS_DEFAULT: &str = "http://127.0.0.1:8780";

/// Refers to the run that this user last started on the cluster.
const LAST: &str = "@last";

/// Default timeout of a call, including retries. It covers several elections, but is short enough
/// that the command does not seem to hang.
const CALL_MAX: Duration = Duration::from_secs(10);

/// Timeout of a call while following a run. It outlasts a node restart or a brief loss of quorum.
const FOLLOW_MAX: Duration = Duration::from_secs(60);

/// Timeout for opening a TCP connection.
const CONNECT_MAX: Duration = Duration::from_secs(3);

/// Timeout for looking up a name. The system tries its second name server only after 5 s.
const LOOKUP_MAX: Duration = Duration::from_secs(12);

/// How long a member has to say whether it requires HTTPS.
const ASK_MAX: Duration = Duration::from_secs(1);

/// Returns a client for the selected cluster and namespace.
///
/// # Errors
///
/// As [`cluster_client`], or if the namespace is invalid or the cluster does not have it.
pub async fn client(global: &Global) -> anyhow::Result<Client> {
    let client = namespace::select(global, cluster_client(global).await?)?;
    namespace::enter(&client).await?;
    Ok(client)
}

/// Returns a client for commands that concern the whole cluster, whatever namespace is selected.
///
/// # Errors
///
/// If an address is invalid, or no server is listening. Later calls retry, but a missing server
/// is reported immediately.
pub async fn cluster_client(global: &Global) -> anyhow::Result<Client> {
    let (context, cluster) = selected(global)?;
    let client = client_for(global, cluster.address.clone())?;
    let client = match context {
        Some(_) => members::restore(client, cluster.address),
        None => client.with_discovery(true),
    };
    let client = client.with_deadline(global.timeout.unwrap_or(CALL_MAX));
    let client = client.with_stale(global.stale).with_namespace(Namespace::DEFAULT);
    let all = [client.addresses().to_vec(), client.fallback_addresses()].concat();
    let probes: Vec<_> = all.into_iter().map(|address| Box::pin(probe(address))).collect();
    let Err(error) = select_ok(probes).await else { return Ok(client) };
    let reason = error.to_string();
    let addresses = client.addresses().join(", ");
    Err(client::Error::Unreachable { addresses, reason }.into())
}

/// Returns the addresses from the flags, the environment, the current context or the default.
///
/// # Errors
///
/// If the named context does not exist, or the config file cannot be read.
pub fn addresses(global: &Global) -> anyhow::Result<Vec<String>> {
    Ok(selected(global)?.1.address)
}

/// Returns the selected cluster, and its context name if a context selected it.
///
/// # Errors
///
/// As [`addresses`].
pub(crate) fn selected(global: &Global) -> anyhow::Result<(Option<String>, Cluster)> {
    let message = |name: &str| std::env::var(name).ok().filter(|value| !value.is_empty());
    choose(global, &message, Contexts::read)
}

fn choose(
    global: &Global,
    message: &dyn Fn(&str) -> Option<String>,
    contexts: impl FnOnce() -> anyhow::Result<Contexts>,
) -> anyhow::Result<(Option<String>, Cluster)> {
    // A context's token must only be sent to that context's addresses.
    let at = |address| (None, Cluster::at(address));
    if !global.address.is_empty() {
        return Ok(at(global.address.clone()));
    }
    if let (None, Some(addresses)) = (&global.context, message("QUORATE_ADDR")) {
        return Ok(at(addresses.split(',').map(|address| address.trim().to_owned()).collect()));
    }
    let contexts = contexts()?;
    let name = global.context.clone().or_else(|| message("QUORATE_CONTEXT"));
    match name.or_else(|| contexts.context.clone()) {
        Some(name) => {
            let cluster = contexts.find(&name)?.clone();
            Ok((Some(name), cluster))
        }
        None => Ok(at(vec![ADDRESS_DEFAULT.to_owned()])),
    }
}

/// Returns a client for only these addresses, with the token from the flags or the selected context.
///
/// # Errors
///
/// If an address or the token is invalid, or the token file cannot be read.
pub fn client_for(global: &Global, addresses: Vec<String>) -> anyhow::Result<Client> {
    logging::log_requests(global.verbose);
    let client = anonymous(global, addresses)?.with_discovery(false);
    let message = match &global.token {
        Some(message) => Some(message.clone()),
        None => selected(global)?.1.resolve_token()?,
    };
    let Some(message) = message else { return Ok(client) };
    let token = match message.strip_prefix('@') {
        Some(file) => text_file::read(file)?,
        None => message,
    };
    Ok(client.with_token(token.trim())?)
}

/// Returns a client without a token. An address without a scheme uses HTTPS if the selected cluster
/// does, or if a CA is configured.
///
/// # Errors
///
/// If an address or the CA is invalid, or a CA flag is given for an unencrypted remote address.
pub(crate) fn anonymous(global: &Global, addresses: Vec<String>) -> anyhow::Result<Client> {
    if addresses.iter().all(|address| address.starts_with("http://")) {
        let has_flag = global.ca_cert.is_some() || !global.ca_fingerprint.is_empty();
        if let Some(address) = addresses.iter().find(|address| has_flag && !is_loopback(address)) {
            let message = format!("{address} is not encrypted, so the CA would not be checked");
            return Err(Failure::new(Exit::Usage, message).hint("use https://").into());
        }
        return Ok(Client::new(addresses)?);
    }
    let cluster = selected(global)?.1;
    let ca = Ca::selected(global, &cluster)?;
    let is_encrypted =
        ca.is_some() || cluster.address.iter().chain(&addresses).any(|one| is_https(one));
    let client = Client::new(addresses.into_iter().map(|address| {
        if is_encrypted && !address.contains("://") {
            format!("https://{address}")
        } else {
            address
        }
    }))?;
    match ca {
        Some(ca) => Ok(client.with_trust(ca.trust()?)?),
        None => Ok(client),
    }
}

/// Returns a client for the member of the selected cluster at `address`, a `HOST:PORT`.
///
/// # Errors
///
/// As [`client_for`], or if the member requires HTTPS and its CA is not trusted.
pub async fn member(global: &Global, address: &str) -> anyhow::Result<Client> {
    let client = client_for(global, vec![address.to_owned()])?;
    if client.is_encrypted() || is_loopback(address) {
        return Ok(client);
    }
    // A cluster that requires HTTPS still serves plain HTTP on loopback. Ask without the token,
    // so that a command that began there does not send it over the network unencrypted.
    let refusal = ask(Client::new([address])?).await;
    if refusal.is_none_or(|error| error.code() != Some(HTTPS_REQUIRED)) {
        return Ok(client);
    }
    let encrypted = vec![format!("https://{address}")];
    match ask(anonymous(global, encrypted.clone())?).await {
        // The caller would report a healthy member as down.
        Some(error) if error.tls_failure() == Some(TlsFailure::UnknownCa) => Err(error.into()),
        Some(_) | None => client_for(global, encrypted),
    }
}

/// Returns the error, if any, of a request that needs no token.
async fn ask(client: Client) -> Option<client::Error> {
    client.with_deadline(ASK_MAX).request(Method::GET, "/healthz", None).await.err()
}

/// Returns the base URL of a client's first address.
pub fn url(client: &Client) -> String {
    let scheme = if client.is_encrypted() { "https" } else { "http" };
    let address = client.addresses().first().map_or("", String::as_str);
    let rest = address.split_once("://").map_or(address, |(_, rest)| rest);
    let path = rest.find('/').map_or("", |at| rest[at..].trim_end_matches('/'));
    format!("{scheme}://{}{path}", host_and_port(address))
}

fn is_https(address: &str) -> bool {
    address.starts_with("https://")
}

fn is_loopback(address: &str) -> bool {
    let address = host_and_port(address);
    let host = host(&address);
    host == "localhost" || host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback())
}

/// Returns the host of a `HOST:PORT`, without brackets.
pub fn host(address: &str) -> &str {
    address.rsplit_once(':').map_or(address, |(host, _)| host).trim_matches(['[', ']'])
}

/// Returns a copy of the client with the longer timeout for following a run.
pub(crate) fn with_follow_timeout(client: &Client) -> Client {
    client.clone().with_deadline(FOLLOW_MAX)
}

async fn probe(address: String) -> std::io::Result<()> {
    let lookup = tokio::net::lookup_host(host_and_port(&address));
    let found: Vec<_> = tokio::time::timeout(LOOKUP_MAX, lookup).await??.collect();
    let connect = tokio::net::TcpStream::connect(found.as_slice());
    tokio::time::timeout(CONNECT_MAX, connect).await??;
    Ok(())
}

/// Extracts `HOST:PORT` from an address, with or without a scheme and a path.
pub fn host_and_port(address: &str) -> String {
    let host = address.split("://").last().unwrap_or(address);
    let host = host.split('/').next().unwrap_or(host);
    match host.rsplit_once(':') {
        Some((_, port)) if port.parse::<u16>().is_ok() => host.to_owned(),
        Some(_) | None if is_https(address) => format!("{host}:443"),
        Some(_) | None => format!("{host}:80"),
    }
}

/// Resolves a run ID, a unique part of one, or `@last`.
///
/// # Errors
///
/// If no run matches, or several do.
pub async fn find_run(client: &Client, text: &str) -> anyhow::Result<RunId> {
    // Accept the output of `-o name`.
    let text = text.strip_prefix("run/").unwrap_or(text);
    if text == LAST {
        return last_run::find(client).await;
    }
    if let Some((kind, name)) = text.split_once('/') {
        let failure = Failure::new(Exit::Usage, format!("{kind}/{name} is not a run"));
        let hint = match kind {
            "workflow" | "worker" => format!("use `quorate get {kind}/{name}`"),
            _ => "if the command takes a task, pass it separately: RUN TASK".to_owned(),
        };
        return Err(failure.hint(hint).into());
    }
    Ok(client.find_run(text).await?)
}

/// Whether an argument that could also be a file or a workflow refers to a run.
pub(crate) fn is_run(word: &str) -> bool {
    let is_id = |id: &str| id.bytes().all(|byte| byte.is_ascii_hexdigit() || byte == b'-');
    word == LAST || word.strip_prefix("run/").is_some_and(is_id) || word.parse::<RunId>().is_ok()
}

/// Returns Quorate's directory under `$variable`, or under `$HOME/otherwise` if that is unset.
pub(crate) fn home(variable: &str, otherwise: &str) -> Option<PathBuf> {
    let set = |name| std::env::var_os(name).filter(|value| !value.is_empty());
    let folder = set(variable).map(PathBuf::from);
    let folder = folder.or_else(|| Some(PathBuf::from(set("HOME")?).join(otherwise)))?;
    Some(folder.join("quorate"))
}

/// Returns the current time in milliseconds since the Unix epoch.
pub fn now_ms() -> u64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since.as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flags_override_environment_and_current_context() {
        let contexts = || {
            let text = "context = 'lab'\n[contexts.lab]\naddress = ['l:1']\n\
                        [contexts.prod]\naddress = ['p:1', 'p:2']";
            Ok(toml::from_str(text)?)
        };
        let asked = |address: &[&str], context: Option<&str>, env: &[(&str, &str)]| {
            let address = address.iter().map(|&address| address.to_owned()).collect();
            let context = context.map(str::to_owned);
            let global = Global { address, context, ..Global::default() };
            let message = |name: &str| {
                env.iter().find(|(known, _)| *known == name).map(|(_, value)| (*value).to_owned())
            };
            choose(&global, &message, contexts).unwrap().1.address
        };
        let (addr, prod) = (("QUORATE_ADDR", "e:1, e:2"), ("QUORATE_CONTEXT", "prod"));
        assert_eq!(asked(&["f:1"], None, &[addr, prod]), ["f:1"]);
        assert_eq!(asked(&[], Some("prod"), &[addr]), ["p:1", "p:2"]);
        assert_eq!(asked(&[], None, &[addr, prod]), ["e:1", "e:2"]);
        assert_eq!(asked(&[], None, &[prod]), ["p:1", "p:2"]);
        assert_eq!(asked(&[], None, &[]), ["l:1"]);
        let none = choose(&Global::default(), &|_| None, || Ok(Contexts::default()));
        assert_eq!(none.unwrap().1.address, [ADDRESS_DEFAULT]);
    }

    #[test]
    fn members_use_https_if_the_selected_cluster_does() {
        let member_url = |selected: &str, ca_fingerprint| {
            let address = vec![selected.to_owned()];
            let global = Global { address, ca_fingerprint, ..Global::default() };
            anonymous(&global, vec!["b:2".to_owned()]).map(|client| url(&client)).unwrap()
        };
        assert_eq!(member_url("https://a:1", vec![]), "https://b:2");
        assert_eq!(member_url("a:1", vec![client::Fingerprint::of_key(b"")]), "https://b:2");
        assert_eq!(member_url("http://a:1", vec![]), "http://b:2");
    }

    #[test]
    fn ca_flag_is_refused_for_an_unencrypted_remote_address() {
        let global = Global { ca_cert: Some("ca.pem".into()), ..Global::default() };
        let error = anonymous(&global, vec!["http://a:1".to_owned()]).unwrap_err();
        assert!(error.to_string().contains("not encrypted"), "{error}");
    }

    #[test]
    fn extracts_host_and_port() {
        assert_eq!(host_and_port("http://10.0.0.1:8780/"), "10.0.0.1:8780");
        assert_eq!(host_and_port("node-1:8780"), "node-1:8780");
        assert_eq!(host_and_port("http://quorate.example/base"), "quorate.example:80");
        assert_eq!(host_and_port("https://quorate.example"), "quorate.example:443");
        assert_eq!(host_and_port("http://[::1]"), "[::1]:80");
        assert_eq!(host_and_port("[::1]:8780"), "[::1]:8780");
    }

    #[test]
    fn distinguishes_runs_from_files_and_workflows() {
        for run in ["@last", "run/0192", "01a20976-1faa-7267-8deb-ce8eccaa7308"] {
            assert!(is_run(run), "{run}");
        }
        for other in ["run/etl.yaml", "etl@3", "feed", "-"] {
            assert!(!is_run(other), "{other}");
        }
    }
}
