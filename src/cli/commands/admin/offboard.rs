//! `user offboard`: lists and revokes all access of a person.

use std::collections::BTreeSet;
use std::io::Write;

use quorate_client::{AuditQuery, Client};
use quorate_model::{Name, Namespace};
use quorate_spec::Warning;
use quorate_wire::access::{Access, Directory, Kind, is_person};

use crate::render::output::{Cell, Item, OutputArgs, counted, print_list};
use crate::render::stdio::{eprint_line, eprint_warning};
use crate::session::confirm::confirm;
use crate::session::connect::now_ms;
use crate::session::exit::{Exit, Failure};
use crate::session::options::Global;

/// The most audit records that are read.
const RECORDS_MAX: usize = 1_000;

/// Arguments of `quorate user offboard`.
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = "Disable the person in the directory or the identity provider first. \
                        Otherwise a group can still let them sign in.")]
pub struct OffboardArgs {
    /// user:NAME, ldap:NAME or oidc:NAME, or only NAME for all three
    who: String,
    /// Keep a token that the person created, such as that of a shared job (repeatable)
    #[arg(long = "keep-token", value_name = "NAME")]
    kept: Vec<String>,
    /// List the access without revoking it
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    output: OutputArgs,
}

pub(super) async fn run(
    out: &mut dyn Write,
    global: &Global,
    client: &Client,
    args: OffboardArgs,
) -> anyhow::Result<()> {
    // The first request fails for everyone but a cluster admin, who alone sees all of the rest.
    let directory = Directory {
        users: client.users().await?,
        sessions: client.sessions().await?,
        namespaces: client.namespaces().await?,
        tokens: client.clone().with_all_namespaces().tokens().await?,
    };
    let (mut all, unknown) = (directory.access_of(&args.who), directory.unowned_tokens());
    let is_token = |it: &Access, name: &String| it.kind == Kind::Token && it.name == *name;
    if let Some(name) = args.kept.iter().find(|name| !all.iter().any(|it| is_token(it, name))) {
        let failure = Failure::new(Exit::NotFound, format!("{} has no token {name}", args.who));
        let own: Vec<_> =
            all.iter().filter(|it| it.kind == Kind::Token).map(|it| &*it.name).collect();
        return Err(failure.hint(format!("the tokens are: {}", own.join(", "))).into());
    }
    all.retain(|it| !args.kept.iter().any(|name| is_token(it, name)));
    if !unknown.is_empty() {
        eprint_warning(
            Warning::UnownedToken,
            format_args!(
                "no person is recorded for these tokens, so they stay: {}",
                unknown.join(", ")
            ),
        );
    }
    warn_of_created(client, &args.who).await?;
    if all.is_empty() {
        let failure = Failure::new(Exit::NotFound, format!("found no access of {}", args.who));
        return Err(failure
            .hint("check the name in `quorate session ls` or `quorate audit`")
            .into());
    }
    let rows: Vec<_> = all.into_iter().collect();
    print_list(out, &args.output, &rows, &rows, now_ms())?;
    out.flush()?;
    if args.dry_run {
        return Ok(());
    }
    let me = client.me().await?.name;
    if is_person(&args.who, &me) || rows.iter().any(|it| is_token(it, &me)) {
        let failure =
            Failure::new(Exit::Conflict, format!("this would revoke your own access, {me}"));
        return Err(failure.hint("sign in as another admin, or pass --keep-token").into());
    }
    confirm(global, &format!("revoke all of this access of {}?", args.who))?;
    for access in &rows {
        revoke(client, access).await?;
    }
    eprint_line(format_args!("revoked {}", counted(rows.len(), "item")));
    Ok(())
}

/// Names the users and worker credentials whose secrets the person has chosen or seen.
async fn warn_of_created(client: &Client, typed: &str) -> anyhow::Result<()> {
    let mut existing: BTreeSet<_> =
        client.users().await?.iter().map(|it| format!("user/{}", it.name)).collect();
    let credentials = client.worker_credentials().await?;
    existing.extend(credentials.iter().map(|it| format!("worker-credential/{}", it.name)));
    let subjects = ["user", "worker-credential"].map(str::to_owned).into();
    let query = AuditQuery {
        verbs: vec!["create".to_owned()],
        subjects,
        limit: RECORDS_MAX,
        ..AuditQuery::default()
    };
    for record in client.clone().with_all_namespaces().audit(&query).await?.items {
        if is_person(typed, &record.who) && existing.remove(&record.subject) {
            eprint_warning(
                Warning::RemainingAccess,
                format_args!(
                    "{} created {}, which stays; remove or replace it unless it is still needed",
                    record.who, record.subject
                ),
            );
        }
    }
    Ok(())
}

async fn revoke(client: &Client, Access { kind, name, who }: &Access) -> anyhow::Result<()> {
    let revoked = match kind {
        Kind::Session => client.revoke_session(name).await,
        Kind::Membership => {
            client.remove_namespace_member(&name.parse::<Namespace>()?, &who.parse()?).await
        }
        Kind::Account => client.delete_user(name).await,
        Kind::Token => {
            let owner = Name::parse_full(name)?.namespace();
            client.clone().with_namespace(owner).revoke_token(name).await
        }
    };
    // A session may have expired meanwhile.
    Ok(revoked.or_else(|error| if error.status() == Some(404) { Ok(()) } else { Err(error) })?)
}

impl Item for Access {
    const KIND: &'static str = "access";
    const HEADINGS: &'static [&'static str] = &["KIND", "NAME", "WHO"];
    const WIDE: usize = 0;

    fn id(&self) -> String {
        self.name.clone()
    }

    fn cells(&self, _: u64) -> Vec<Cell> {
        vec![self.kind.text().into(), self.id().into(), self.who.clone().into()]
    }
}
