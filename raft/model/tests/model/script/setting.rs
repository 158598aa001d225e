//! The verbs for cluster-wide settings.

use std::collections::BTreeMap;

use quorate_model::command::{DeleteSetting, PutSetting, RewrapSecrets};
use quorate_model::format::Since;
use quorate_model::{
    Calendar, Connection, Json, KeyId, Name, Sealed, SettingKind, SettingValue, State,
};
use serde_json::json;

use super::propose::{Args, expected, labels, next, required, take};
use super::{Outcome, alert};

/// Parses the kind of a setting.
pub(super) fn kind(args: &mut Args<'_>) -> Outcome<SettingKind> {
    Ok(match required(args, "kind")? {
        "variable" => SettingKind::Variable,
        "environment" => SettingKind::Environment,
        "secret" => SettingKind::Secret,
        "channel" => SettingKind::Channel,
        "calendar" => SettingKind::Calendar,
        "connection" => SettingKind::Connection,
        other => return Err(format!("no kind {other}").into()),
    })
}

/// Deletes a variable, an environment or a secret.
pub(super) fn unset(args: &mut Args<'_>) -> Outcome<DeleteSetting> {
    let kind = kind(args)?;
    Ok(DeleteSetting { kind, name: super::tenancy::stored(args)?, expected: expected(args)? })
}

/// Sets a variable, an environment or a secret.
pub(super) fn set(args: &mut Args<'_>) -> Outcome<PutSetting> {
    let kind = kind(args)?;
    let name = super::tenancy::stored(args)?;
    let expected = expected(args)?;
    let bytes = take::<usize>(args, "bytes")?;
    let value = match kind {
        SettingKind::Variable => SettingValue::Variable(match bytes {
            Some(bytes) => Json::new(&json!("x".repeat(bytes - 2))),
            None => Json::new(&serde_json::from_str(required(args, "value")?)?),
        }),
        SettingKind::Environment => {
            let setup = take(args, "setup")?;
            let mut env = BTreeMap::new();
            env.extend(bytes.map(|bytes| ("A".to_owned(), "x".repeat(bytes - 1))));
            env.extend(labels(args)?.into_iter().map(|(name, value)| (name.to_string(), value)));
            SettingValue::environment(env, setup)
        }
        SettingKind::Calendar => {
            let days = |text: Option<&str>| {
                text.into_iter().flat_map(|text| text.split(',')).map(str::to_owned).collect()
            };
            let shift = json!(args.take_key("shift").unwrap_or("skip"));
            SettingValue::Calendar(Calendar {
                include: days(args.take_key("include")),
                exclude: days(args.take_key("exclude")),
                shift: serde_json::from_value(shift)?,
            })
        }
        SettingKind::Secret => {
            let key = KeyId(take(args, "key")?.unwrap_or(1));
            let body = vec![0; bytes.unwrap_or(4)];
            let read = args.take_key("from").map(str::parse).transpose()?;
            let read = read.map(|source| Sealed::from_source(&source));
            SettingValue::Secret(read.unwrap_or(Sealed { key, wrapped: Vec::new(), body }))
        }
        SettingKind::Connection => {
            let seal = |key| Sealed { key: KeyId(key), wrapped: Vec::new(), body: Vec::new() };
            let sealed = take(args, "key")?.map(seal);
            SettingValue::Connection(Box::new(Connection { sealed, ..Connection::default() }))
        }
        SettingKind::Channel => SettingValue::Channel(alert::channel(args)?),
    };
    Ok(PutSetting { name, value, expected, workflows: Since(None) })
}

/// Rewraps all secrets under a new key, optionally leaving one out.
pub(super) fn rewrap(state: &State, args: &mut Args<'_>) -> Outcome<RewrapSecrets> {
    let (key, except) = (KeyId(next(args, "key")?), args.next_pos());
    let [wrapped, connections] = [SettingKind::Secret, SettingKind::Connection].map(|kind| {
        let settings = state.settings(kind);
        let sealed = settings.iter().filter(|(_, setting)| setting.value.sealed().is_some());
        let wrapped = sealed.filter(|(name, _)| Some(name.as_str()) != except);
        wrapped.map(|(name, secret)| (name.clone(), (secret.changed.index, vec![1]))).collect()
    });
    Ok(RewrapSecrets { key, wrapped, connections: Since(connections), channels: Since::default() })
}

/// Variables of a workflow or a run: a JSON object.
pub(super) fn variables(args: &mut Args<'_>) -> Outcome<BTreeMap<Name, Json>> {
    let vars = args.take_key("vars").unwrap_or("{}");
    let vars: BTreeMap<Name, serde_json::Value> = serde_json::from_str(vars)?;
    Ok(vars.into_iter().map(|(name, value)| (name, Json::new(&value))).collect())
}
