//! The `QUORATE_*` environment variables of a server.

use std::ffi::OsString;

use super::{ConfigError, Overrides, SETTINGS, Scope};

impl Overrides {
    /// Replaces the values for which a variable is set, among the settings that reach `scope`.
    /// Ignores other variables, such as those meant for the client or for tasks.
    pub(super) fn with_variables(
        mut self,
        variables: &mut dyn Iterator<Item = (OsString, OsString)>,
        scope: Scope,
    ) -> Result<Self, ConfigError> {
        let settings = SETTINGS.iter().filter(|setting| setting.scope >= scope);
        let known: Vec<_> = settings.map(|setting| (setting.variable(), setting.field)).collect();
        for (name, value) in variables {
            let Some((name, field)) = known.iter().find(|one| *one.0 == name) else { continue };
            let text = value.to_str().ok_or_else(|| "expected UTF-8 text".to_owned());
            if let Err(reason) = text.and_then(|text| field(&mut self).set_from_text(text)) {
                let value = value.to_string_lossy().into_owned();
                return Err(ConfigError::Variable { name: name.clone(), value, reason });
            }
        }
        Ok(self)
    }

    /// Reads only this process's variables about remote jobs.
    ///
    /// # Errors
    ///
    /// Fails if a value is invalid.
    pub(crate) fn remote_from_env() -> Result<Self, ConfigError> {
        Self::default().with_variables(&mut std::env::vars_os(), Scope::Jobs)
    }
}
