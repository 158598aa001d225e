//! Named connections: checks their settings, and separates the credentials from the URL.
//!
//! No message repeats any part of a URL, because it may hold a password.

pub(crate) mod keys;
#[cfg(test)]
mod tests;
mod url;

use quorate_model::Endpoint;
use quorate_model::plan::Service;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

pub use self::url::{HIDDEN, Parts, decode, encode};

/// Maximum size of a URL, a user name, a path or an option.
const TEXT_BYTES_MAX: usize = 4_096;

/// Maximum size of a password or private key.
const PASSWORD_BYTES_MAX: usize = 16 * 1024;

/// Maximum size of [`Credentials::extra`].
pub const EXTRA_BYTES_MAX: usize = 16 * 1024;

/// Maximum number of jars, and of options.
const ITEMS_MAX: usize = 64;

/// The prefix of the variables that a task's `connection` sets.
pub const VARIABLE_PREFIX: &str = "QUORATE_CONNECTION";

/// The confidential part of a connection. It is stored as encrypted JSON, so its fields are a format.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Credentials {
    /// The password, token or private key.
    pub password: Option<String>,
    /// The values that [`HIDDEN`] replaces in the URL, in order.
    pub hidden: Vec<String>,
    /// Free text for tasks with `api_access`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub extra: Option<String>,
}

impl std::fmt::Debug for Credentials {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Credentials")
    }
}

impl Credentials {
    /// Whether there is nothing to protect.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.password.is_none() && self.hidden.is_empty() && self.extra.is_none()
    }

    /// Returns the values to mask, without `extra`.
    #[must_use]
    pub fn secrets(&self) -> Vec<String> {
        let decoded = self.hidden.iter().filter_map(|value| decode(value).ok());
        self.password.iter().chain(&self.hidden).cloned().chain(decoded).collect()
    }

    /// Puts the hidden values back into a URL.
    #[must_use]
    pub fn reveal(&self, url: &str) -> String {
        let values = self.hidden.iter().map(String::as_str).chain([""]);
        let pieces = url.splitn(self.hidden.len() + 1, HIDDEN).zip(values);
        pieces.flat_map(|(text, value)| [text, value]).collect()
    }
}

/// Returns the strings of a JSON object whose names a URL would hide, or `None` for other text.
#[must_use]
pub fn sensitive_fields(text: &str) -> Option<Vec<String>> {
    let mut open = Vec::from_iter(serde_json::from_str::<Map<_, _>>(text).ok()?);
    let mut found = Vec::new();
    while let Some((name, value)) = open.pop() {
        match value {
            Value::Object(fields) => open.extend(fields),
            Value::Array(items) => open.extend(items.into_iter().map(|it| (name.clone(), it))),
            Value::String(text) if url::is_sensitive(&name, &text) => found.push(text),
            Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {}
        }
    }
    Some(found)
}

/// Returns the kind of server behind a URL, or `None` if only scripts can use it.
#[must_use]
pub fn service(url: &str) -> Option<Service> {
    match Parts::of(url).scheme {
        "postgres" | "postgresql" | "mysql" | "mariadb" | "sqlite" | "jdbc" => {
            Some(Service::Database)
        }
        "http" | "https" => Some(Service::Http),
        "ssh" => Some(Service::Ssh),
        "s3" => Some(Service::Bucket),
        _ => None,
    }
}

/// Checks a connection as the user wrote it. Returns the part that anyone may see, and the rest.
///
/// # Errors
///
/// A message that names the invalid setting and the fix.
pub fn separate(
    mut endpoint: Endpoint,
    password: Option<String>,
) -> Result<(Endpoint, Credentials), String> {
    endpoint.url = endpoint.url.trim().to_owned();
    check_text("the URL", &endpoint.url)?;
    let mut credentials = Credentials { password, ..Credentials::default() };
    url::take_credentials(&mut endpoint, &mut credentials)?;
    check(&endpoint)?;
    check_password(&endpoint, credentials.password.as_deref())?;
    Ok((endpoint, credentials))
}

/// Whether a URL in a workflow has a credential outside of its templates.
pub(crate) fn has_literal_credential(text: &str) -> bool {
    let pieces =
        text.split("${{").map(|piece| piece.split_once("}}").map_or(piece, |(_, rest)| rest));
    let endpoint = Endpoint { url: pieces.collect(), ..Endpoint::default() };
    separate(endpoint, None).is_ok_and(|(_, credentials)| !credentials.is_empty())
}

fn check_text(what: &str, text: &str) -> Result<(), String> {
    if text.is_empty() || text.len() > TEXT_BYTES_MAX {
        Err(format!("{what} must be 1 to {TEXT_BYTES_MAX} bytes long"))
    } else if text.contains(char::is_control) {
        Err(format!("{what} must not contain a line break or another control character"))
    } else if text.contains("${{") {
        Err(format!("{what} cannot be a template; use `secret` to name a secret with the password"))
    } else {
        Ok(())
    }
}

fn check(endpoint: &Endpoint) -> Result<(), String> {
    let Endpoint { url, user, driver, jars, options } = endpoint;
    let (parts, service) = (Parts::of(url), service(url));
    if jars.len().max(options.len()) > ITEMS_MAX {
        return Err(format!("a connection has at most {ITEMS_MAX} jars and {ITEMS_MAX} options"));
    }
    user.iter().try_for_each(|user| check_text("the user", user))?;
    driver.iter().try_for_each(|driver| check_text("the driver", driver))?;
    jars.iter().try_for_each(|jar| check_text("the path of a jar", jar))?;
    let problem = if parts.scheme != "jdbc" && (driver.is_some() || !jars.is_empty()) {
        "only a jdbc: connection has jars and a driver"
    } else if jars.iter().any(|jar| jar.contains(':')) {
        "the path of a jar cannot contain a colon; list each file or folder separately"
    } else if parts.scheme == "sqlite" && user.is_some() {
        "a SQLite database has no user"
    } else if parts.host.is_empty() && service.is_some_and(|it| it != Service::Database) {
        "the URL has no host"
    } else if service == Some(Service::Ssh) && !matches!(parts.rest, "" | "/") {
        "an ssh: URL has no path or query; use ssh://USER@HOST:PORT"
    } else if service == Some(Service::Bucket) && (url.contains('?') || !parts.port.is_empty()) {
        "use s3://BUCKET/PREFIX, and set the options `endpoint` and `region`"
    } else if service == Some(Service::Http) && user.as_ref().is_some_and(|it| it.contains(':')) {
        "the user of an HTTP connection cannot contain a colon"
    } else if options.contains_key("principal") != options.contains_key("keytab") {
        "Kerberos needs both `principal` and `keytab`"
    } else if user.is_some() && options.contains_key("header") {
        "a connection with the option `header` sends no user; remove one of them"
    } else {
        return options.iter().try_for_each(|(key, value)| check_option(parts.scheme, key, value));
    };
    Err(problem.to_owned())
}

fn check_option(scheme: &str, key: &str, value: &str) -> Result<(), String> {
    let known: &[&str] = match scheme {
        "jdbc" => &["connect_timeout", "principal", "keytab"],
        "hdfs" | "yarn" => &["principal", "keytab"],
        "http" | "https" => &["header", "ca", "cert", "key", "verify", "principal", "keytab"],
        "ssh" => &["known_hosts", "config"],
        "s3" => &["endpoint", "region", "ca"],
        _ => return Err("this kind of connection takes its options in the URL".to_owned()),
    };
    let is_for_openssh = scheme == "ssh" && crate::kind::is_openssh_option(key);
    if !is_for_openssh && !known.contains(&key) {
        let more = if scheme == "ssh" { ", or an OpenSSH option such as ProxyJump" } else { "" };
        return Err(format!("unsupported option {key:?}; use {}{more}", known.join(", ")));
    }
    let text = if key == "known_hosts" { value.replace(['\r', '\n'], " ") } else { value.into() };
    check_text(&format!("option `{key}`"), &text)?;
    let is_token = |c: char| c.is_ascii_alphanumeric() || c == '-' || c == '_';
    let wanted = match key {
        "connect_timeout" if value.parse::<u32>().is_err() => "a number of seconds",
        "principal" if value.starts_with('-') => "a name such as etl@EXAMPLE.COM",
        "verify" if value.parse::<bool>().is_err() => "true or false",
        "header" if !value.chars().all(is_token) => "the name of a header, such as X-Api-Key",
        "known_hosts" if text.split_whitespace().count() < 3 => "the output of `ssh-keyscan HOST`",
        "endpoint" if service(value) != Some(Service::Http) || value.contains('@') => {
            "an http:// or https:// URL without credentials"
        }
        _ => return Ok(()),
    };
    Err(format!("option `{key}` must be {wanted}"))
}

/// Checks that a password suits its connection.
///
/// # Errors
///
/// A message that does not repeat the password.
pub fn check_password(endpoint: &Endpoint, password: Option<&str>) -> Result<(), String> {
    let Some(password) = password else { return Ok(()) };
    if password.len() > PASSWORD_BYTES_MAX || password.contains('\0') {
        return Err(format!("a password has at most {PASSWORD_BYTES_MAX} bytes, and no NUL"));
    }
    let problem = match Parts::of(&endpoint.url).scheme {
        "sqlite" => "a SQLite database has no password",
        "ssh" if !password.contains("PRIVATE KEY-----") || !password.contains('\n') => {
            "SSH passwords are not supported; pass a private key with `--password-stdin < FILE`"
        }
        "http" | "https" if endpoint.user.is_none() && password.contains(char::is_control) => {
            "a token is sent in a header, so it cannot contain a line break"
        }
        _ => return Ok(()),
    };
    Err(problem.to_owned())
}
