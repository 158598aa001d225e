//! `login`: verifies a token with the cluster and saves it in a context.

use quorate_api::client::Error;

use super::secret;
use crate::cli::render::stdio::eprint_line;
use crate::cli::session::connect;
use crate::cli::session::context::{Cluster, Contexts};
use crate::cli::session::exit::{Exit, Failure};
use crate::cli::session::options::Global;

/// The context name used when none is given.
const NAME_DEFAULT: &str = "default";

/// Arguments of `quorate login`.
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = "Prompts for a token without echoing it, or reads it from standard input.")]
pub(crate) struct LoginArgs {
    /// Context name [default: the current context, or `default` if URL is given]
    #[arg(id = "cluster", value_name = "NAME")]
    name: Option<String>,
    /// Server URLs [default: those saved in the context]
    #[arg(value_name = "URL", value_delimiter = ',')]
    nodes: Vec<String>,
}

/// Prompts for a token, verifies it with the cluster and saves it. The context becomes the current
/// one.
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
    let asked = Global { address: nodes.clone(), context: None, ..global.clone() };
    // Probe before prompting: the cluster may be unreachable or may not require a token.
    let token = match connect::client(&asked).await?.me().await {
        Ok(_) => {
            eprint_line(format_args!("{name} does not require a token"));
            before.stored_token()
        }
        Err(Error::Problem(problem)) if problem.code == "unauthorized" => {
            let token =
                secret::prompt_secret(&format!("token for {name}"), &format!("login {name}"))?;
            let token = Some(token.trim().to_owned());
            let asked = Global { token: token.clone(), ..asked };
            let me = connect::client(&asked).await?.me().await?;
            eprint_line(format_args!("logged in to {name} as {} with role {}", me.name, me.role));
            token
        }
        Err(error) => return Err(error.into()),
    };
    contexts.keep(name.clone(), Cluster::at(nodes).with(token));
    contexts.context = Some(name.clone());
    contexts.write()?;
    if connect::selected(&Global::default())?.0.as_ref() != Some(&name) {
        eprint_line(format_args!(
            "environment variables select another cluster; pass --context {name} to use this one"
        ));
    }
    Ok(Exit::Done)
}

/// Resolves the context name and the server addresses.
fn selected(
    global: &Global,
    args: LoginArgs,
    contexts: &Contexts,
) -> anyhow::Result<(String, Vec<String>)> {
    let LoginArgs { mut name, mut nodes } = args;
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
            let args = LoginArgs { name: name.map(str::to_owned), nodes: list(nodes) };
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
