//! Set a variable, an environment, a secret, a channel or a calendar.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::format::{Feature, Since};
use crate::state::State;
use crate::types::calendar::Calendar;
use crate::types::environment_history::EnvironmentHistory;
use crate::types::id::{Name, UnixMs};
use crate::types::rejection::Rejection;
use crate::types::reply::Reply;
use crate::types::setting::{SETTING_BYTES_MAX, Setting, SettingKind, SettingValue};
use crate::types::token::WorkflowPattern;
use crate::types::version_tag::VersionTag;

/// The earlier values that a calendar keeps. The oldest one stands for the times before it too.
const EARLIER_CALENDARS_MAX: usize = 32;

/// Creates or updates a setting. An unchanged value keeps its version.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PutSetting {
    /// The name, unique within the kind of setting.
    pub name: Name,
    /// The new value. Attempts that are already assigned keep the old value.
    pub value: SettingValue,
    /// The expected version: 0 if the setting must not exist, or `None` to skip the check.
    pub expected: Option<VersionTag>,
    /// As in [`Setting::workflows`]. `None` keeps the current limit, so that a new value does not
    /// lift it.
    #[serde(default, skip_serializing_if = "Since::is_omitted")]
    pub workflows: Since<2, Option<Vec<WorkflowPattern>>>,
}

impl PutSetting {
    pub(super) fn apply(self, state: &mut State) -> Result<Reply, Rejection> {
        let Self { name, value, expected, workflows } = self;
        state.check_owner(&name)?;
        let (kind, bytes) = (value.kind(), value.bytes());
        if bytes > SETTING_BYTES_MAX {
            let (bytes, bytes_max) = (bytes as u64, SETTING_BYTES_MAX as u64);
            return Err(Rejection::SettingTooLarge { kind, name, bytes, bytes_max });
        }
        if let Some(sealed) = value.sealed() {
            let record = state.namespace(name.namespace_str());
            record.map_or(Ok(()), |record| record.check_source(&name, sealed))?;
        }
        let settings = state.settings(kind);
        let found = settings.get(&name);
        if let Some((expected, current)) = VersionTag::mismatch(expected, found.map(Setting::tag)) {
            return Err(Rejection::SettingMismatch { kind, name, expected, current });
        }
        if found.is_none()
            && settings.len() >= kind.count_max()
            && name.namespace().entries(&settings).count() >= kind.count_max()
        {
            return Err(Rejection::TooManySettings { kind });
        }
        let is_limitable = matches!(kind, SettingKind::Secret | SettingKind::Connection);
        let workflows = workflows.0.filter(|_| is_limitable).map(Since);
        let workflows = workflows.or_else(|| Some(found?.workflows.clone())).unwrap_or_default();
        // An edit must not change the meaning of an expression that it leaves as it is.
        let older = found.filter(|it| it.is_older()).into_iter();
        let kept: Vec<_> = older.flat_map(|it| it.value.templates()).map(|it| it.1).collect();
        let checks_types = Since(
            state.has(Feature::OneLanguage)
                && value.templates().next().is_some()
                && !value.templates().any(|(_, text)| kept.contains(&text)),
        );
        if let Some(found) = found.filter(|found| {
            found.value == value
                && found.workflows == workflows
                && found.checks_types == checks_types
        }) {
            return Ok(Reply::SettingPut { tag: found.tag(), changed: false });
        }
        let current = found.map_or(0, |found| found.version);
        let shared_with = found.map(|found| found.shared_with.clone()).unwrap_or_default();
        let edited = found.filter(|_| state.has(Feature::EnvironmentHistory));
        let history = Since(
            edited.and_then(|old| EnvironmentHistory::after(old, &value, state.stamp().index)),
        );
        let edited = found.filter(|_| state.has(Feature::CalendarHistory));
        let earlier_calendars =
            Since(edited.map_or_else(Vec::new, |it| calendars_after(it, state)));
        drop(settings);
        if let (Some(sealed), Some(key)) = (value.encrypted(), state.secret_key())
            && sealed.key != key
        {
            return Err(Rejection::OtherKey { key, other: sealed.key });
        }

        let (version, changed) = (current.saturating_add(1), state.stamp());
        let settings = Arc::make_mut(state.settings.entry(kind).or_default());
        let setting = Setting {
            value,
            version,
            changed,
            workflows,
            shared_with,
            history,
            earlier_calendars,
            checks_types,
        };
        let tag = setting.tag();
        settings.insert(name.clone(), setting);
        if kind == SettingKind::Channel {
            state.cancel_retry_delay(&name);
        }
        state.on_calendar_changed(kind, &name);
        Ok(Reply::SettingPut { tag, changed: true })
    }
}

/// Returns the earlier values of a calendar that is being replaced.
fn calendars_after(old: &Setting, state: &State) -> Vec<(UnixMs, Calendar)> {
    let SettingValue::Calendar(days) = &old.value else { return Vec::new() };
    let dropped = (old.earlier_calendars.len() + 1).saturating_sub(EARLIER_CALENDARS_MAX);
    old.earlier_calendars
        .iter()
        .skip(dropped)
        .cloned()
        .chain([(state.now(), days.clone())])
        .collect()
}
