//! `login`: starts a session or verifies an API token, and saves the token in a context.

use quorate_client::{Client, Error};
use quorate_wire::request::{CreateSessionRequest, Password};
use quorate_wire::view::CallerView;

use super::{login_oidc, secret};
use crate::render::stdio::eprint_line;
use crate::session::context::Contexts;
use crate::session::exit::{Exit, Failure};
use crate::session::options::Global;
use crate::session::{connect, trust};

/// The context name used when none is given.
const NAME_DEFAULT: &str = "default";

/// Arguments of `quorate login`.
#[derive(Clone, Debug, Default, clap::Args)]
#[command(after_help = "Prompts for an API token, or with --user for a password, without echoing \
                        it, or reads it from standard input.")]
pub struct LoginArgs {
    /// Context name [default: the current context, or `default` if URL is given]
    #[arg(id = "cluster", value_name = "NAME")]
    name: Option<String>,
    /// Server URLs [default: those saved in the context]
    #[arg(value_name = "URL", value_delimiter = ',')]
    nodes: Vec<String>,
    /// Log in as a local or LDAP user, with a password
    #[arg(long, value_name = "NAME", conflicts_with = "oidc")]
    user: Option<String>,
    /// Log in with a browser, through the cluster's OpenID Connect provider
    #[arg(long)]
    oidc: bool,
}

/// Obtains a token, verifies it with the cluster and saves it. The context becomes the current one.
///
/// # Errors
///
/// Fails if the context is unknown, or if the cluster is unreachable or rejects the token.
pub(crate) async fn login(global: &Global, args: LoginArgs) -> anyhow::Result<Exit> {
    if global.token.is_some() {
        let message = "cannot log in while --token or QUORATE_TOKEN is set, because they override \
                       a saved token";
        let failure = Failure::new(Exit::Usage, message);
        return Err(failure
            .hint("remove --token and unset QUORATE_TOKEN to be prompted for the token")
            .into());
    }
    let mut contexts = Contexts::read()?;
    let (user, is_oidc) = (args.user.clone(), args.oidc);
    let (name, nodes) = selected(global, args, &contexts)?;
    let before = contexts.find(&name).ok().cloned().unwrap_or_default();
    if before.has_credential_command() {
        let message = format!("context {name} gets its token from a command");
        let failure = Failure::new(Exit::Usage, message);
        return Err(failure
            .hint(format!("to save a token instead, first run: quorate config rm {name}"))
            .into());
    }
    if name == NAME_DEFAULT && !before.address.is_empty() && before.address != nodes {
        let failure =
            Failure::new(Exit::Usage, "context \"default\" already points to another cluster");
        return Err(failure.hint("choose a context name: quorate login NAME URL").into());
    }
    let (asked, cluster) = trust::pin(global, &before, nodes)?;
    // Probe before prompting: the cluster may be unreachable or may not require a token.
    let mut client = connect::cluster_client(&asked).await?;
    let token = match client.me().await {
        Ok(_) => {
            eprint_line(format_args!("{name} does not require a token"));
            before.stored_token()
        }
        Err(Error::Problem(problem)) if problem.code == "unauthorized" => {
            let token = Some(match (user, is_oidc) {
                (Some(user), _) => with_password(&client, &name, user).await?,
                (None, true) => {
                    let login = login_oidc::authorize(&client).await?;
                    client.create_session(&login).await?.token.0
                }
                (None, false) => prompt_token(&client, &name).await?,
            });
            let asked = Global { token: token.clone(), ..asked };
            client = connect::cluster_client(&asked).await?;
            let me = client.me().await?;
            report_role(&name, &me, cluster.namespace.as_deref());
            token
        }
        Err(error) => return Err(error.into()),
    };
    if let Some(members) = client.known_members() {
        crate::session::members::save(&cluster.address, &members);
    }
    contexts.keep(name.clone(), cluster.with(token));
    contexts.context = Some(name.clone());
    contexts.write()?;
    if connect::selected(&Global::default())?.0.as_ref() != Some(&name) {
        eprint_line(format_args!(
            "environment variables select another cluster; pass --context {name} to use this one"
        ));
    }
    Ok(Exit::Done)
}

fn report_role(context: &str, me: &CallerView, namespace: Option<&str>) {
    let start = format!("logged in to {context} as {}", me.name);
    let within = namespace.map(|name| format!(" in namespace {name}")).unwrap_or_default();
    let namespace = namespace.unwrap_or("default");
    match me.role_in(namespace) {
        Some(role) => eprint_line(format_args!("{start} with role {role}{within}")),
        None => eprint_line(format_args!(
            "{start} without a role in namespace {namespace}; find yours with `quorate namespace \
             ls`, and select it with `quorate namespace use NAME`"
        )),
    }
}

/// Starts a session of a local user, and returns its token.
async fn with_password(client: &Client, context: &str, user: String) -> anyhow::Result<String> {
    let command = format!("login {context} --user {user}");
    let password = Password(secret::prompt_secret(&format!("password for {user}"), &command)?);
    let (user, password) = (Some(user), Some(password));
    let login = CreateSessionRequest { user, password, ..CreateSessionRequest::default() };
    Ok(client.create_session(&login).await?.token.0)
}

/// Prompts for an API token, and names the other ways to log in that the cluster offers.
async fn prompt_token(client: &Client, context: &str) -> anyhow::Result<String> {
    // A token works even if this request fails.
    let methods = client.sign_in_methods().await.unwrap_or_default();
    let flags = [methods.oidc_url.map(|_| "--oidc"), methods.password.then_some("--user NAME")];
    let flags: Vec<&str> = flags.into_iter().flatten().collect();
    if !flags.is_empty() {
        eprint_line(format_args!("to log in without an API token, add {}", flags.join(" or ")));
    }
    let token =
        secret::prompt_secret(&format!("token for {context}"), &format!("login {context}"))?;
    Ok(token.trim().to_owned())
}

/// Resolves the context name and the server addresses.
fn selected(
    global: &Global,
    args: LoginArgs,
    contexts: &Contexts,
) -> anyhow::Result<(String, Vec<String>)> {
    let LoginArgs { mut name, mut nodes, .. } = args;
    // A user with only one cluster may give just a URL and no name.
    nodes.splice(0..0, name.take_if(|name| name.contains("://")));
    if nodes.is_empty() {
        nodes.clone_from(&global.address);
    }
    let (name, nodes) = match name {
        Some(name) if nodes.is_empty() => {
            let nodes = contexts.find(&name)?.address.clone();
            (Some(name), nodes)
        }
        None if nodes.is_empty() => {
            let (name, cluster) = connect::selected(global)?;
            (name, cluster.address)
        }
        name => (name, nodes),
    };
    Ok((name.unwrap_or_else(|| NAME_DEFAULT.to_owned()), nodes))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cluster_is_known_by_its_name_or_said_with_its_address() {
        let contexts: Contexts = toml::from_str("[contexts.lab]\naddress = ['l:1']").unwrap();
        let of = |name: Option<&str>, nodes: &[&str], address: &[&str]| {
            let list = |all: &[&str]| all.iter().map(|&one| one.to_owned()).collect();
            let args = LoginArgs {
                name: name.map(str::to_owned),
                nodes: list(nodes),
                ..LoginArgs::default()
            };
            let global = Global { address: list(address), ..Global::default() };
            selected(&global, args, &contexts)
                .map(|(name, nodes)| format!("{name} {}", nodes.join(",")))
        };
        assert_eq!(of(Some("lab"), &[], &[]).unwrap(), "lab l:1");
        assert_eq!(of(Some("lab"), &["n:1", "n:2"], &[]).unwrap(), "lab n:1,n:2");
        assert_eq!(of(Some("lab"), &[], &["a:1"]).unwrap(), "lab a:1");
        assert_eq!(of(Some("http://n:1"), &[], &[]).unwrap(), "default http://n:1");
        // An address without a name must not overwrite a named context.
        assert_eq!(of(None, &[], &["a:1"]).unwrap(), "default a:1");
        assert!(of(Some("prod"), &[], &[]).is_err());
    }
}
