//! Takes the passwords out of a posted definition. Each is replaced with a reference, which the
//! converter recognizes as a password and turns into the name of its secret.

use std::collections::BTreeMap;

use serde_json::Value;

use super::catalog::Entry;
use super::model::Param;
use super::text::{self, Token};
use super::{script, sql_text};
use crate::password;

/// The start of a reference.
pub(super) const MARKER: &str = "quorate-secret-";

/// The start of the name of a secret that holds a posted password.
pub const SECRET_PREFIX: &str = "DOLPHINSCHEDULER_";

/// Returns the secret that a reference names.
pub(super) fn secret_of(reference: &str) -> Option<String> {
    let is_name = |rest: &&str| rest.bytes().all(|byte| byte.is_ascii_hexdigit() || byte == b'_');
    reference.strip_prefix(MARKER).filter(is_name).map(|rest| format!("{SECRET_PREFIX}{rest}"))
}

/// In code, `password=other` is an expression.
#[derive(Clone, Copy)]
enum Language {
    Python,
    Sql,
    Other,
}

pub(super) struct Vault<'a> {
    entry: &'a Entry<'a>,
    tag: &'a str,
    /// The type of the task that is being visited.
    task_type: String,
    /// The references by password.
    references: BTreeMap<String, String>,
}

impl<'a> Vault<'a> {
    /// Replaces the passwords in the export of `entry`. Returns them by the name of their secret.
    pub(super) fn take(
        export: &mut Value,
        entry: &'a Entry<'a>,
        tag: &'a str,
    ) -> Result<BTreeMap<String, String>, String> {
        let mut vault = Self { entry, tag, task_type: String::new(), references: BTreeMap::new() };
        vault.visit(export, Language::Other)?;
        let all = vault.references.into_iter();
        Ok(all.filter_map(|(value, reference)| Some((secret_of(&reference)?, value))).collect())
    }

    fn visit(&mut self, value: &mut Value, language: Language) -> Result<(), String> {
        if let Some(kind) = value["taskType"].as_str() {
            self.task_type = kind.to_uppercase();
        }
        let name = value["prop"].as_str().unwrap_or_default().trim().to_owned();
        match value {
            Value::String(text) => *text = self.in_text(text, language)?,
            Value::Array(items) => {
                items.iter_mut().try_for_each(|item| self.visit(item, language))?
            }
            Value::Object(fields) => {
                fields.iter_mut().try_for_each(|(key, field)| self.in_field(&name, key, field))?;
            }
            Value::Null | Value::Bool(_) | Value::Number(_) => {}
        }
        Ok(())
    }

    /// `param` is the name of the parameter that the field belongs to, if any.
    fn in_field(&mut self, param: &str, key: &str, field: &mut Value) -> Result<(), String> {
        let name = if password::is_sensitive(key) { key } else { param };
        let is_value = (key == "value" || key == name) && (field.is_string() || field.is_number());
        if is_value {
            let value = super::fields::text(field);
            let param = Param { name: name.to_owned(), value, ..Param::default() };
            if self.entry.is_password(&param) {
                *field = self.reference(&param.value)?.into();
                return Ok(());
            }
        }
        let language = match (key, self.task_type.as_str()) {
            ("rawScript", "PYTHON") => Language::Python,
            ("rawScript" | "initScript", "SPARK" | "FLINK" | "FLINK_STREAM")
            | ("sql" | "preStatements" | "postStatements", "SQL")
            | ("hiveSqlScript", _) => Language::Sql,
            _ => Language::Other,
        };
        self.visit(field, language)
    }

    fn in_text(&mut self, text: &str, language: Language) -> Result<String, String> {
        let (mut hidden, mut closer) = (String::new(), None);
        for token in text::tokens(text) {
            let Token::Password(password) = token else {
                closer = script::python_closer(&token.source(), closer);
                hidden.push_str(&token.source());
                continue;
            };
            let is_code = match language {
                Language::Python => closer.is_none(),
                Language::Sql => !sql_text::is_password(&hidden),
                Language::Other => false,
            };
            if is_code {
                hidden.push_str(password);
                continue;
            }
            // Only the program that reads the text knows what these characters mean.
            if password.contains('\\') || (password.contains(['$', '`']) && !hidden.ends_with('\''))
            {
                let why =
                    "a password has special characters; put it in a parameter named `password`";
                return Err(why.to_owned());
            }
            hidden.push_str(&self.reference(password)?);
        }
        Ok(hidden)
    }

    fn reference(&mut self, password: &str) -> Result<String, String> {
        if !password.contains(MARKER) {
            let new = format!("{MARKER}{}_{}", self.tag, self.references.len() + 1);
            return Ok(self.references.entry(password.to_owned()).or_insert(new).clone());
        }
        if password.starts_with(&format!("{MARKER}{}_", self.entry.workflow.code)) {
            return Ok(password.to_owned());
        }
        Err("it refers to a password of another workflow; send the password itself".to_owned())
    }
}
