//! The verbs for tokens and the audit trail.

use std::fmt::Write as _;

use goldenscript::ArgumentConsumer;
use quorate_model::command::{
    BeginExternalOp, CompleteExternalOp, CreateToken, ExchangeToken, RecordAudit,
};
use quorate_model::format::Since;
use quorate_model::{Actor, AuditAction, AuditRecord, Name, Rejection, Reply, State, TokenDigest};

use super::Outcome;
use super::propose::{next, required, take};

/// Creates a token. Its secret defaults to its name.
pub(super) fn create(args: &mut ArgumentConsumer<'_>) -> Outcome<CreateToken> {
    let name: Name = next(args, "name")?;
    let digest = TokenDigest::of(args.take_key("text").unwrap_or(name.as_str()));
    let (role, expires_at) = (required(args, "role")?.parse()?, take(args, "expires")?);
    let patterns = std::iter::from_fn(|| args.next_pos());
    let mut workflows = patterns.map(str::parse).collect::<Result<Vec<_>, _>>()?;
    let count = take::<usize>(args, "patterns")?.unwrap_or_default();
    workflows.extend((0..count).filter_map(|number| format!("w{number}").parse().ok()));
    let namespaces = Since(take(args, "namespace")?.into_iter().collect());
    Ok(CreateToken {
        views_all: Default::default(),
        creator: Default::default(),
        terms: Default::default(),
        name,
        digest,
        role,
        workflows,
        expires_at,
        readable: Since::default(),
        namespaces,
    })
}

/// `exchange NAME TEXT`, with `checked=SECRET` if the token's secret is not its name.
pub(super) fn exchange(args: &mut ArgumentConsumer<'_>) -> Outcome<ExchangeToken> {
    let name: Name = next(args, "name")?;
    let checked = TokenDigest::of(args.take_key("checked").unwrap_or(name.as_str()));
    let digest = TokenDigest::of(required(args, "text")?);
    Ok(ExchangeToken { name, checked, digest, expires_at: next(args, "end")? })
}

pub(super) fn note(args: &mut ArgumentConsumer<'_>) -> Outcome<RecordAudit> {
    let (verb, kind) = (required(args, "verb")?, required(args, "kind")?);
    Ok(RecordAudit { gist: AuditAction::new(verb, kind, &required(args, "id")?) })
}

/// `begin VERB KIND ID claim=N`
pub(super) fn begin(args: &mut ArgumentConsumer<'_>) -> Outcome<BeginExternalOp> {
    let RecordAudit { gist } = note(args)?;
    Ok(BeginExternalOp { gist, claim: take(args, "claim")?.unwrap_or_default() })
}

/// `end KEY claim=N`, with `node=N`, `members=REASON` or `channel=REASON` as the optional result.
pub(super) fn end(args: &mut ArgumentConsumer<'_>) -> Outcome<CompleteExternalOp> {
    let (key, claim) = (required(args, "key")?.to_owned(), take(args, "claim")?);
    let reason = |text: &str| text.to_owned();
    let members = args.take_key("members").map(reason);
    let members = members.map(|reason| Err(Rejection::MembershipRefused { reason }));
    let channel = args.take_key("channel").map(reason);
    let channel = channel.map(|reason| Err(Rejection::ChannelRefused { reason }));
    let node = take(args, "node")?.map(|id| Ok(Reply::Minted { id }));
    let answer = node.or(members).or(channel);
    Ok(CompleteExternalOp { key, claim: claim.unwrap_or_default(), answer })
}

pub(super) fn asker(who: &str) -> Actor {
    Actor { who: who.to_owned(), from: "10.0.0.7".to_owned() }
}

pub(super) fn audit_line(deed: &AuditRecord) -> String {
    let AuditRecord { number, mark, asker, gist } = deed;
    let of = gist.workflow.as_ref().map(|name| format!(" of {name}")).unwrap_or_default();
    format!("  deed {number}, {}: {} {} {}{of}\n", mark.index, asker.who, gist.verb, gist.subject)
}

pub(super) fn show(state: &State) -> String {
    let mut out = String::new();
    for (name, token) in state.tokens() {
        let patterns: Vec<String> = token.workflows.iter().map(ToString::to_string).collect();
        let _ = write!(out, "{name} {} [{}]", token.role, patterns.join(" "));
        out.extend(token.expires_at.map(|at| format!(" until {at}")));
        out.extend(token.used_at.map(|at| format!(" used at {at}")));
        out.extend(token.sign_ins.iter().map(|(_, until)| format!(" signed in until {until}")));
        out.push('\n');
    }
    if out.is_empty() { "no tokens\n".to_owned() } else { out }
}
