//! Lookups of cluster-wide objects: settings, API tokens and the cluster version.

use std::collections::BTreeMap;

use crate::format::{FormatVersion, UPGRADE_HOLD};
use crate::state::State;
use crate::types::alert::AlertRule;
use crate::types::alert_outbox::Channel;
use crate::types::id::Name;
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
            | SettingValue::Calendar(_) => None,
        }
    }

    /// The newest format that the nodes of this cluster may write.
    #[must_use]
    pub fn cluster_version(&self) -> FormatVersion {
        *self.cluster_version
    }

    /// Whether an admin has told the leader not to raise the cluster version by itself.
    #[must_use]
    pub fn is_upgrade_held(&self) -> bool {
        self.settings(SettingKind::Variable).contains_key(UPGRADE_HOLD)
    }

    /// Returns a workflow whose latest version sends alerts to `channel`, if any.
    pub(crate) fn workflow_using_channel(&self, channel: &Name) -> Option<&Name> {
        let names = |rule: &AlertRule| rule.to.contains(channel);
        let found = self.workflows.iter().find(|(_, workflow)| {
            let alerts = &self.definition(workflow.latest().1.definition).alerts;
            alerts.iter().flatten().any(names)
        });
        found.map(|(name, _)| name)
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
            | SettingValue::Calendar(_) => None,
        }
    }

    /// Returns the key that all secrets use, or `None` if there are no secrets.
    #[must_use]
    pub fn secret_key(&self) -> Option<KeyId> {
        let (name, _) = self.settings.get(&SettingKind::Secret)?.first_key_value()?;
        self.secret(name.as_str()).map(|sealed| sealed.key)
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

    /// Returns the setup script of an environment, if it has one.
    #[must_use]
    pub fn environment_setup(&self, name: &str) -> Option<&str> {
        self.settings.get(&SettingKind::Environment)?.get(name)?.value.setup()
    }

    /// Returns the token with this digest, and its name.
    #[must_use]
    pub fn token(&self, digest: TokenDigest) -> Option<(&Name, &Token)> {
        self.tokens.iter().find(|(_, token)| token.digest == digest)
    }
}
