//! The verbs for users and sessions. A number stands for a password, and also for a session.

use std::fmt::Write as _;

use goldenscript::ArgumentConsumer as Args;
use quorate_model::command::{
    CreateSession, CreateUser, RevokeSession, SetPassword, UpdateUser, VerifiedLogin,
};
use quorate_model::{Grant, PasswordHash, SessionId, State, TokenDigest, UnixMs};

use super::Outcome;
use super::propose::{next, required, take};

fn hash(password: u8) -> PasswordHash {
    PasswordHash { memory_kib: 8, passes: 1, salt: [password; 16], output: [0; 32] }
}

fn digest(session: u64) -> TokenDigest {
    let mut bytes = [0; 32];
    bytes[..8].copy_from_slice(&session.to_be_bytes());
    TokenDigest(bytes)
}

fn grant(args: &mut Args<'_>) -> Outcome<Grant> {
    Ok(Grant {
        role: required(args, "role")?.parse()?,
        workflows: take(args, "workflow")?.into_iter().collect(),
        readable: take(args, "read")?.into_iter().collect(),
        groups: take(args, "group")?.into_iter().collect(),
    })
}

/// `add_user NAME ROLE [workflow=PATTERN] [read=PATTERN] [group=NAME]`, with the password 1.
pub(super) fn create(args: &mut Args<'_>) -> Outcome<CreateUser> {
    Ok(CreateUser { name: next(args, "name")?, password: hash(1), grant: grant(args)? })
}

/// `set_user NAME [role=ROLE] [workflow=PATTERN] [read=PATTERN] [group=NAME]`
pub(super) fn update(args: &mut Args<'_>) -> Outcome<UpdateUser> {
    Ok(UpdateUser {
        name: next(args, "name")?,
        role: args.take_key("role").map(str::parse).transpose()?,
        workflows: take(args, "workflow")?.map(|pattern| vec![pattern]),
        readable: take(args, "read")?.map(|pattern| vec![pattern]),
        groups: take(args, "group")?.map(|group| vec![group]),
        removes_role: Default::default(),
    })
}

/// `passwd NAME PASSWORD [old=PASSWORD]`
pub(super) fn set_password(args: &mut Args<'_>) -> Outcome<SetPassword> {
    let (name, password) = (next(args, "name")?, hash(next(args, "password")?));
    Ok(SetPassword { name, password, replaces: take(args, "old")?.map(|old| hash(old).salt) })
}

/// `sign_in SESSION NAME [password=N] [expires=MS]`, or `sign_in SESSION oidc:NAME ROLE ...`
pub(super) fn sign_in(args: &mut Args<'_>) -> Outcome<CreateSession> {
    let (digest, name) = (digest(next(args, "session")?), required(args, "name")?);
    let login = match name.strip_prefix("oidc:") {
        Some(name) => VerifiedLogin::Oidc { name: name.to_owned(), grant: grant(args)? },
        None => {
            let salt = hash(take(args, "password")?.unwrap_or(1)).salt;
            VerifiedLogin::Password { name: name.parse()?, salt }
        }
    };
    let expires_at = take(args, "expires")?.unwrap_or(UnixMs(u64::MAX));
    Ok(CreateSession { digest, login, from: String::new(), expires_at })
}

/// `sign_out SESSION`
pub(super) fn sign_out(args: &mut Args<'_>) -> Outcome<RevokeSession> {
    Ok(RevokeSession { session: SessionId(next(args, "session")?) })
}

pub(super) fn show(state: &State) -> String {
    let mut out = format!("{} users\n", state.users().len());
    for (SessionId(id), session) in state.login_sessions() {
        let Grant { role, workflows, readable, groups, .. } = &session.grant;
        let _ = write!(out, "session {id}: {} {role}", session.identity);
        out.extend(workflows.iter().map(|pattern| format!(" workflow={pattern}")));
        out.extend(readable.iter().map(|pattern| format!(" read={pattern}")));
        out.extend(groups.iter().map(|group| format!(" group={group}")));
        out.push('\n');
    }
    out
}
