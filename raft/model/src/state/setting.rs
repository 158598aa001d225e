//! Lookups of cluster-wide objects: settings, API tokens and the cluster version.

use std::collections::BTreeMap;

use crate::format::{Feature, FormatVersion, UPGRADE_HOLD};
use crate::state::State;
use crate::types::alert_outbox::Channel;
use crate::types::id::Name;
use crate::types::namespace::Namespace;
use crate::types::rejection::Rejection;
use crate::types::secret::{KeyId, Sealed};
use crate::types::setting::{SettingKind, SettingValue, Settings};
use crate::types::token::{Token, TokenDigest};

impl State {
    /// Looks up a channel by name.
    #[must_use]
    pub fn channel(&self, name: &str) -> Option<&Channel> {
        match &self.settings.get(&SettingKind::Channel)?.get(name)?.value {
            SettingValue::Channel(channel) => Some(channel),
            SettingValue::Variable(_)
            | SettingValue::Environment(_)
            | SettingValue::EnvironmentWithSetup { .. }
            | SettingValue::Secret(_)
            | SettingValue::Calendar(_)
            | SettingValue::Connection(_) => None,
        }
    }

    /// The newest format that the nodes of this cluster may write.
    #[must_use]
    pub fn cluster_version(&self) -> FormatVersion {
        *self.cluster_version
    }

    /// Whether the cluster version allows the feature.
    #[must_use]
    pub fn has(&self, feature: Feature) -> bool {
        self.cluster_version.has(feature)
    }

    /// Whether an admin has told the leader not to raise the cluster version by itself.
    #[must_use]
    pub fn is_upgrade_held(&self) -> bool {
        self.settings(SettingKind::Variable).contains_key(UPGRADE_HOLD)
    }

    /// Whether a workflow's bare name for a setting means the one that is stored as `stored`.
    fn is_meant(
        &self,
        kind: SettingKind,
        (workflow, written): (&Name, &Name),
        stored: &Name,
    ) -> bool {
        let found = || self.find_setting(kind, &workflow.namespace(), written.as_str());
        written.as_str() == stored.local_str() && found().is_some_and(|(name, _)| name == stored)
    }

    /// Checks that none of the workflows that `lose` a channel or a calendar needs it.
    pub(crate) fn check_unused(
        &self,
        kind: SettingKind,
        name: &Name,
        lose: impl Fn(&Name) -> bool,
    ) -> Result<(), Rejection> {
        let is_lost = |workflow: &Name, written: &Name| {
            self.is_meant(kind, (workflow, written), name) && lose(workflow)
        };
        let in_use = |workflow: &Name| {
            Err(Rejection::SettingInUse { kind, name: name.clone(), workflow: workflow.clone() })
        };
        if kind == SettingKind::Channel {
            self.workflow_using_channel(is_lost).map_or(Ok(()), in_use)?;
        } else if kind == SettingKind::Calendar {
            self.workflow_using_calendar(is_lost).map_or(Ok(()), in_use)?;
            if let Some(schedule) = self.schedule_needing_calendar(is_lost) {
                return Err(Rejection::CalendarNeeded { calendar: name.clone(), schedule });
            }
        }
        Ok(())
    }

    /// Returns a workflow whose latest version sends alerts to a matching channel, if any.
    fn workflow_using_channel(&self, matches: impl Fn(&Name, &Name) -> bool) -> Option<&Name> {
        let found = self.workflows.iter().find(|(name, workflow)| {
            let alerts = &self.definition(workflow.latest().1.definition).alerts;
            alerts.iter().flatten().flat_map(|rule| &rule.to).any(|to| matches(name, to))
        });
        found.map(|(name, _)| name)
    }

    /// Looks up a secret for a channel of `namespace`, with its stored name. A shared secret that is
    /// limited to workflows is not found, because the channel could send it anywhere.
    #[must_use]
    pub fn channel_secret(&self, namespace: &Namespace, local: &str) -> Option<(&Name, &Sealed)> {
        let found = self.find_setting(SettingKind::Secret, namespace, local);
        let (name, _) =
            found.filter(|(name, it)| name.is_in(namespace) || it.workflows.is_empty())?;
        Some((name, self.secret(name.as_str())?))
    }

    /// Looks up a secret by name.
    #[must_use]
    pub fn secret(&self, name: &str) -> Option<&Sealed> {
        match &self.settings.get(&SettingKind::Secret)?.get(name)?.value {
            SettingValue::Secret(sealed) => Some(sealed),
            SettingValue::Variable(_)
            | SettingValue::Environment(_)
            | SettingValue::EnvironmentWithSetup { .. }
            | SettingValue::Channel(_)
            | SettingValue::Calendar(_)
            | SettingValue::Connection(_) => None,
        }
    }

    /// Returns the key that all secrets use, or `None` if there are no secrets.
    #[must_use]
    pub fn secret_key(&self) -> Option<KeyId> {
        self.sealed_settings().next().map(|(_, sealed)| sealed.key)
    }

    /// The secrets, and the credentials of connections and channels.
    pub(crate) fn sealed_settings(&self) -> impl Iterator<Item = (&Name, &Sealed)> {
        let kinds =
            [SettingKind::Secret, SettingKind::Connection, SettingKind::Channel].into_iter();
        let all = kinds.filter_map(|kind| self.settings.get(&kind)).flat_map(|all| all.iter());
        all.filter_map(|(name, setting)| Some((name, setting.value.encrypted()?)))
    }

    /// All settings of a kind.
    #[must_use]
    pub fn settings(&self, kind: SettingKind) -> Settings {
        self.settings.get(&kind).cloned().unwrap_or_default()
    }

    /// Looks up an environment by name.
    #[must_use]
    pub fn environment(&self, name: &str) -> Option<&BTreeMap<String, String>> {
        self.settings.get(&SettingKind::Environment)?.get(name)?.value.env()
    }

    /// Returns the token with this digest, and its name.
    #[must_use]
    pub fn token(&self, digest: TokenDigest) -> Option<(&Name, &Token)> {
        self.tokens.iter().find(|(_, token)| token.digest == digest)
    }
}
