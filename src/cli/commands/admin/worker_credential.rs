//! `worker credential`: manages the credentials that admit workers without the cluster key.

use std::io::Write as _;

use quorate_client::Client;
use quorate_model::{Name, Namespace};
use quorate_wire::page::Page;
use quorate_wire::request::{CreateWorkerCredentialRequest, WorkerReservation};
use quorate_wire::view::WorkerCredentialView;

use crate::render::output::{Cell, Item, OutputArgs, print_done, print_id, print_list};
use crate::render::rows::age;
use crate::render::stdio::stdout;
use crate::session::connect::now_ms;
use crate::session::options::key_value;

const KIND: &str = "worker-credential";

/// Subcommands of `quorate worker credential`.
#[derive(Clone, Debug, clap::Subcommand)]
pub enum CredentialVerb {
    /// Create a worker credential and print it; it is shown only once
    Create(CreateArgs),
    /// List worker credentials and their live workers
    Ls(OutputArgs),
    /// Revoke worker credentials and disconnect their workers
    Revoke(RevokeArgs),
}

/// Arguments of `quorate worker credential create`.
#[derive(Clone, Debug, clap::Args)]
pub struct CreateArgs {
    /// Credential name, shown in lists and in the audit trail
    name: Name,
    /// Allow its workers to have this label, and no unlisted one (repeatable) [default: any label]
    #[arg(long = "label", value_name = "KEY=VALUE", value_parser = label)]
    labels: Vec<(Name, String)>,
    /// Reserve its workers for these namespaces [default: all namespaces share them]
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    namespace: Vec<String>,
    #[command(flatten)]
    output: OutputArgs,
}

/// Arguments of `quorate worker credential revoke`.
#[derive(Clone, Debug, clap::Args)]
pub struct RevokeArgs {
    /// Credential names
    #[arg(required = true)]
    names: Vec<String>,
    #[command(flatten)]
    output: OutputArgs,
}

fn label(text: &str) -> Result<(Name, String), String> {
    let (key, value) = key_value(text)?;
    Ok((key.parse::<Name>().map_err(|error| error.to_string())?, value))
}

/// Runs a `worker credential` subcommand.
///
/// # Errors
///
/// Fails if the credential does not exist, its name is already taken, or the caller is not an
/// admin.
pub(super) async fn run(client: &Client, verb: CredentialVerb) -> anyhow::Result<()> {
    let mut out = stdout();
    match verb {
        CredentialVerb::Create(CreateArgs { name, labels, namespace, output }) => {
            let mut request = CreateWorkerCredentialRequest { name, labels: [].into() };
            for (key, value) in labels {
                if request.labels.insert(key.clone(), value).is_some() {
                    anyhow::bail!("label {key} is given twice; a credential allows one value");
                }
            }
            let namespaces = namespace.iter().map(|name| name.parse::<Namespace>());
            let reservation =
                WorkerReservation { namespaces: namespaces.collect::<Result<_, _>>()? };
            let made = client.create_reserved_worker_credential(&request, &reservation).await?;
            print_id(&mut out, &output, KIND, &made.credential, &made)?;
        }
        CredentialVerb::Ls(output) => {
            let page = Page::whole(client.worker_credentials().await?);
            print_list(&mut out, &output, &page.items, &page, now_ms())?;
        }
        CredentialVerb::Revoke(RevokeArgs { names, output }) => {
            for name in &names {
                // Accept the output of `-o name`.
                let name = name.strip_prefix("worker-credential/").unwrap_or(name);
                client.revoke_worker_credential(name).await?;
                print_done(&mut out, &output, KIND, &name)?;
            }
        }
    }
    Ok(out.flush()?)
}

impl Item for WorkerCredentialView {
    const KIND: &'static str = KIND;
    const HEADINGS: &'static [&'static str] =
        &["CREDENTIAL", "LABELS", "WORKERS", "CREATED", "NAMESPACES"];
    const WIDE: usize = 0;

    fn id(&self) -> String {
        self.name.to_string()
    }

    fn cells(&self, now_ms: u64) -> Vec<Cell> {
        let labels = self.labels.iter().map(|(key, value)| format!("{key}={value}"));
        let labels = labels.collect::<Vec<_>>().join(",");
        let namespaces = Vec::from_iter(self.namespaces.iter().map(Namespace::as_str)).join(",");
        vec![
            self.id().into(),
            if labels.is_empty() { "any".into() } else { labels.into() },
            self.workers.len().to_string().into(),
            age(self.created_at, now_ms),
            if namespaces.is_empty() { "all".into() } else { namespaces.into() },
        ]
    }
}
