//! Decrypted secrets in transit from the leader to the process that needs them.

use std::collections::BTreeMap;
use std::fmt;

use quorate_model::{Name, SecretPlace, SecretSlot};
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// A secret value. Its `Debug` output is redacted.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Secret(String);

impl Secret {
    /// Wraps a string so that it cannot be printed by accident.
    pub fn new(text: impl Into<String>) -> Self {
        Self(text.into())
    }

    /// Returns the plain value.
    pub fn reveal(&self) -> &str {
        &self.0
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secret")
    }
}

/// The secrets of one attempt, and their positions in its parameters and environment.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Secrets {
    /// The values, by name.
    pub values: BTreeMap<Name, Secret>,
    /// The insertion points, in ascending order within each string.
    pub slots: Vec<SecretSlot>,
}

impl Secrets {
    /// Returns whether any secret belongs in the parameters.
    pub fn are_in_params(&self) -> bool {
        self.slots.iter().any(|slot| matches!(slot.place, SecretPlace::Params(_)))
    }

    /// Returns the names of the environment variables that contain a secret.
    pub fn variables(&self) -> impl Iterator<Item = &String> {
        self.slots.iter().filter_map(|slot| match &slot.place {
            SecretPlace::Env(name) => Some(name),
            SecretPlace::Params(_) => None,
        })
    }

    /// Inserts the secret values into the parameters and the environment.
    ///
    /// # Errors
    ///
    /// Fails if an insertion point or a value is missing.
    pub fn fill(
        &self,
        params: &mut Value,
        env: &mut BTreeMap<String, String>,
    ) -> Result<(), String> {
        // Work backwards, because an insertion shifts the later offsets.
        for SecretSlot { secret, place, at } in self.slots.iter().rev() {
            let text = match place {
                SecretPlace::Env(name) => env.get_mut(name),
                SecretPlace::Params(pointer) => match params.pointer_mut(pointer) {
                    Some(Value::String(text)) => Some(text),
                    Some(_) | None => None,
                },
            };
            let (at, value) = (*at as usize, self.values.get(secret));
            match (text.filter(|text| text.is_char_boundary(at)), value) {
                (Some(text), Some(value)) => text.insert_str(at, value.reveal()),
                (None, _) | (_, None) => {
                    return Err(format!(
                        "could not insert secret {secret}: its value or position is missing"
                    ));
                }
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn fills_several_secrets_at_their_original_offsets() {
        let name = |text: &str| text.parse::<Name>().unwrap();
        let slot = |secret, place, at| SecretSlot { secret: name(secret), place, at };
        let (url, env) = (SecretPlace::Params("/url".to_owned()), SecretPlace::Env("A".to_owned()));
        let slots = vec![slot("ONE", url.clone(), 7), slot("TWO", url, 8), slot("ONE", env, 0)];
        let values = [(name("ONE"), Secret::new("1+1")), (name("TWO"), Secret::new("2"))];
        let secrets = Secrets { values: values.into(), slots };
        let mut params = json!({"url": "http://:@x"});
        let mut env = BTreeMap::from([("A".to_owned(), String::new())]);
        assert_eq!(secrets.fill(&mut params, &mut env), Ok(()));
        assert_eq!((params["url"].as_str(), env["A"].as_str()), (Some("http://1+1:2@x"), "1+1"));
        assert!(!format!("{secrets:?}").contains("1+1"));
        assert!(secrets.fill(&mut json!({}), &mut env).is_err());
    }
}
