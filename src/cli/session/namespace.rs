//! The namespace that `--namespace`, `QUORATE_NAMESPACE` or the context selects, in this order.

use std::sync::OnceLock;

use quorate_client::Client;
use quorate_model::{Name, Namespace};

use super::connect;
use super::exit::{Exit, Failure};
use super::options::Global;

const VARIABLE: &str = "QUORATE_NAMESPACE";

/// Selects every namespace that the caller may read.
const ALL: &str = "*";

/// The commands in hints whose meaning depends on the namespace.
const HINTED: [&str; 6] = ["ls", "get", "schedule", "backfill", "calendar", "token"];

/// The namespace that this process works in, unless it is `default`.
static ENTERED: OnceLock<Namespace> = OnceLock::new();

/// A selected namespace.
#[derive(Debug)]
pub(crate) struct Selected {
    pub(crate) namespace: Namespace,
    /// The flag, variable or context that selected it.
    pub(crate) by: String,
}

/// Returns the selection as it was written, and its origin.
pub fn written(global: &Global) -> anyhow::Result<Option<(String, String)>> {
    match &global.namespace[..] {
        [] => {}
        [one] => return Ok(Some((one.clone(), "--namespace".to_owned()))),
        _ => return Err(only_one().into()),
    }
    if let Some(value) = std::env::var_os(VARIABLE).filter(|value| !value.is_empty()) {
        return Ok(Some((value.to_string_lossy().into_owned(), VARIABLE.to_owned())));
    }
    let (name, cluster) = connect::selected(global)?;
    Ok(cluster.namespace.zip(name.map(|name| format!("context {name}"))))
}

fn only_one() -> Failure {
    Failure::new(Exit::Usage, "this command works in one namespace")
        .hint("select it with --namespace NAME")
}

fn parse(text: &str, by: &str) -> Result<Namespace, Failure> {
    if text == ALL {
        return Err(only_one());
    }
    text.parse().map_err(|error| Failure::new(Exit::Usage, format!("{by}: {error}")))
}

/// Returns the selected namespace, if there is one.
pub(crate) fn selected(global: &Global) -> anyhow::Result<Option<Selected>> {
    let Some((text, by)) = written(global)? else { return Ok(None) };
    Ok(Some(Selected { namespace: parse(&text, &by)?, by }))
}

/// Returns the selected namespaces of a command that accepts several.
pub(crate) fn listed(global: &Global) -> anyhow::Result<Vec<Namespace>> {
    if global.namespace.is_empty() {
        return Ok(selected(global)?.map(|found| found.namespace).into_iter().collect());
    }
    global.namespace.iter().map(|text| Ok(parse(text, "--namespace")?)).collect()
}

/// Returns the value of `--namespace`, to save in a context.
pub(crate) fn flag(global: &Global) -> anyhow::Result<Option<Namespace>> {
    if global.namespace.is_empty() {
        return Ok(None);
    }
    Ok(selected(global)?.map(|found| found.namespace))
}

/// Refuses `--namespace` for a command that would seem to be limited by it.
pub fn refuse_flag(global: &Global, hint: &str) -> Result<(), Failure> {
    if global.namespace.is_empty() {
        return Ok(());
    }
    Err(Failure::new(Exit::Usage, "--namespace does not limit this command").hint(hint))
}

/// Whether a command line only lists. Any other command would take `*` for `default`.
pub fn is_listing(matches: &clap::ArgMatches) -> bool {
    matches.subcommand().is_some_and(|(verb, rest)| {
        ["ls", "get", "top", "events", "audit"].contains(&verb)
            || rest.subcommand_name() == Some("ls")
    })
}

/// Makes a client work in the selected namespace.
pub fn select(global: &Global, client: Client) -> anyhow::Result<Client> {
    Ok(match written(global)? {
        Some((text, _)) if text == ALL && global.is_listing => client.with_all_namespaces(),
        Some((text, by)) => client.with_namespace(parse(&text, &by)?),
        None => client.with_namespace(Namespace::DEFAULT),
    })
}

/// Checks that the cluster has the client's namespace, before a command changes anything.
pub(crate) async fn enter(client: &Client) -> anyhow::Result<()> {
    let namespace = client.namespace();
    if namespace.is_default() {
        return Ok(());
    }
    client.clone().with_namespace(Namespace::DEFAULT).get_namespace(namespace).await?;
    ENTERED.get_or_init(|| namespace.clone());
    Ok(())
}

/// Returns a client for the namespace of a name from a response. There, a bare name is in
/// `default`, whatever is selected.
pub(crate) fn owner(client: &Client, stored: &Name) -> Client {
    client.clone().with_namespace(stored.namespace())
}

/// Returns a name that the user typed in a form that needs no `--namespace`.
pub(crate) fn qualified(client: &Client, typed: &str) -> String {
    let bare = typed.parse::<Name>();
    bare.map_or_else(|_| typed.to_owned(), |name| client.namespace().resolve(&name).to_string())
}

/// Adds the namespace to the commands in a hint.
pub(crate) fn in_hint(hint: String) -> String {
    let Some(namespace) = ENTERED.get() else { return hint };
    HINTED.iter().fold(hint, |hint, verb| {
        hint.replace(
            &format!("`quorate {verb}"),
            &format!("`quorate --namespace {namespace} {verb}"),
        )
    })
}
