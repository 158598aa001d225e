//! The verbs for namespaces, their grants and shared settings.

use std::fmt::Write as _;

use quorate_model::command::{ChangeNamespace, NamespaceChange, NamespaceUpdate, ShareSetting};
use quorate_model::{Audience, Name, NamespaceGrant, State};

use super::propose::{Args, next, required, take};
use super::{Outcome, setting};

/// Reads a name that may have a namespace.
pub(super) fn stored(args: &mut Args<'_>) -> Outcome<Name> {
    Ok(Name::parse_full(required(args, "name")?)?)
}

fn grant(args: &mut Args<'_>) -> Outcome<NamespaceGrant> {
    let (to, access) = (next(args, "namespace")?, required(args, "access")?.parse()?);
    Ok(NamespaceGrant { to, access, workflows: next(args, "pattern")? })
}

/// `ns NAME create|update [weight=N]`, `ns NAME delete|on|off`, `ns NAME member WHO [ROLE]`, or
/// `ns NAME grant|revoke TO ACCESS PATTERN`
pub(super) fn change(args: &mut Args<'_>) -> Outcome<ChangeNamespace> {
    let name = next(args, "namespace")?;
    let update = NamespaceUpdate { weight: take(args, "weight")?, ..NamespaceUpdate::default() };
    let change = match required(args, "change")? {
        "create" => NamespaceChange::Create(update),
        "update" => NamespaceChange::Update(update),
        word @ ("on" | "off") => NamespaceChange::SwitchSchedules(word == "on"),
        "delete" => NamespaceChange::Delete,
        "vault" => NamespaceChange::SetVaultPath(args.next_pos().map(str::to_owned)),
        "member" => match (next(args, "member")?, args.next_pos()) {
            (member, Some(role)) => NamespaceChange::SetMember(member, role.parse()?),
            (member, None) => NamespaceChange::RemoveMember(member),
        },
        "grant" => NamespaceChange::Grant(grant(args)?),
        "revoke" => NamespaceChange::Revoke(grant(args)?),
        other => return Err(format!("no change {other}").into()),
    };
    Ok(ChangeNamespace { name, change })
}

/// `share KIND NAME [all|NAMESPACE]`
pub(super) fn share(args: &mut Args<'_>) -> Outcome<ShareSetting> {
    let (kind, name) = (setting::kind(args)?, stored(args)?);
    let with = match args.next_pos() {
        Some("all") => Audience::All,
        one => Audience::Only(one.into_iter().map(str::parse).collect::<Result<_, _>>()?),
    };
    Ok(ShareSetting { kind, name, with })
}

pub(super) fn show(state: &State) -> Outcome<String> {
    let mut out = String::new();
    for (name, record) in state.namespaces() {
        writeln!(out, "{name}: weight {}", record.weight)?;
        for (member, role) in &record.members {
            writeln!(out, "  {member} is {role}")?;
        }
        for NamespaceGrant { to, access, workflows } in &record.grants {
            writeln!(out, "  {to} may {access} {workflows}")?;
        }
    }
    Ok(out)
}
