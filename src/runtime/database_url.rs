//! Translates a database URL for the driver.
//!
//! The driver ignores options that it does not know, so each option is checked here. It is either
//! applied or rejected. No message repeats the URL, which may hold a password.

use std::time::Duration;

use quorate_spec::sql::Dialect;
use url::Url;

/// A URL for the driver of PostgreSQL or MySQL.
#[expect(missing_debug_implementations, reason = "the URL may contain a password")]
pub struct Translated {
    /// The URL, with options in the driver's spelling.
    pub url: String,
    /// Whether the user named a CA, which must then be the only one trusted.
    pub has_own_ca: bool,
    /// The value of `connect_timeout`.
    pub connect_timeout: Option<Duration>,
}

/// The TLS modes, from weakest to strongest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Tls {
    Disable,
    Allow,
    Prefer,
    Require,
    VerifyCa,
    VerifyFull,
}

/// Each mode with its names in PostgreSQL and in MySQL. Both names are accepted for both.
const TLS_NAMES: [(Tls, &str, &str); 6] = [
    (Tls::Disable, "disable", "disabled"),
    (Tls::Prefer, "prefer", "preferred"),
    (Tls::Allow, "allow", "preferred"),
    (Tls::Require, "require", "required"),
    (Tls::VerifyCa, "verify-ca", "verify_ca"),
    (Tls::VerifyFull, "verify-full", "verify_identity"),
];

/// Translates a URL. `env` returns the variables of the task.
///
/// # Errors
///
/// If the URL is invalid, or has an option that cannot be applied.
pub fn translate(
    url: &str,
    dialect: Dialect,
    env: impl Fn(&str) -> Option<String>,
) -> Result<Translated, String> {
    let invalid = |reason: &dyn std::fmt::Display| {
        format!("invalid database URL: {reason}; percent-encode characters such as # / ? and @")
    };
    let mut url = Url::parse(url).map_err(|error| invalid(&error))?;
    if url.fragment().is_some() {
        return Err(invalid(&"it contains #"));
    }
    let mut options = Options::default();
    for (key, value) in url.query_pairs() {
        options.read(dialect, &key, &value)?;
    }
    if options.tls == Some(Tls::Disable) && options.ca.is_some() {
        return Err("the database URL names a CA but disables TLS; remove one option".to_owned());
    }
    let mut is_tls_unused = false;
    if dialect == Dialect::Postgres {
        if options.tls.is_none() {
            options.tls = env("PGSSLMODE").map(|mode| tls_mode(&mode)).transpose()?;
        }
        options.ca = options.ca.or_else(|| env("PGSSLROOTCERT")).filter(|ca| !ca.is_empty());
        let host =
            options.passed.iter().rfind(|(key, _)| key == "host").map(|(_, host)| host.clone());
        let host = host.or_else(|| url.host_str().map(str::to_owned)).or_else(|| env("PGHOST"));
        let is_socket = host.is_some_and(|host| host.starts_with(['/', '%']));
        // PostgreSQL has no TLS on a Unix socket.
        is_tls_unused = is_socket && options.tls < Some(Tls::Require);
    }
    let Options { mut passed, mut tls, ca, connect_timeout } = options;
    let mut has_own_ca = false;
    if let Some(ca) = ca.filter(|_| !is_tls_unused && tls != Some(Tls::Disable)) {
        has_own_ca = ca != "system";
        // Anyone can get a certificate from a public CA, so then the host name must match too.
        tls = tls.max(Some(if has_own_ca { Tls::VerifyCa } else { Tls::VerifyFull }));
        passed.push(("ssl-ca".to_owned(), if has_own_ca { ca } else { "/dev/null".to_owned() }));
    }
    if let Some((_, postgres, mysql)) = TLS_NAMES.iter().find(|(mode, ..)| Some(*mode) == tls) {
        let name = if dialect.is_mysql() { mysql } else { postgres };
        passed.push(("ssl-mode".to_owned(), (*name).to_owned()));
    }
    url.query_pairs_mut().clear().extend_pairs(passed);
    Ok(Translated { url: url.into(), has_own_ca, connect_timeout })
}

/// The options of a URL.
#[derive(Default)]
struct Options {
    /// The options that the driver applies.
    passed: Vec<(String, String)>,
    tls: Option<Tls>,
    ca: Option<String>,
    connect_timeout: Option<Duration>,
}

impl Options {
    fn read(&mut self, dialect: Dialect, key: &str, value: &str) -> Result<(), String> {
        match (plain(key).as_str(), plain(value).as_str()) {
            ("sslmode", _) => self.tls = Some(tls_mode(value)?),
            // `sslmode` is more specific, so it wins in either order.
            ("ssl" | "usessl", "true" | "1") => self.tls = self.tls.or(Some(Tls::Require)),
            ("ssl" | "usessl", "false" | "0") => self.tls = self.tls.or(Some(Tls::Disable)),
            ("sslrootcert" | "sslca", _) => self.ca = Some(value.to_owned()),
            ("sslcert", _) => self.pass("ssl-cert", value),
            ("sslkey", _) => self.pass("ssl-key", value),
            ("statementcachecapacity", _) => self.pass("statement-cache-capacity", value),
            // JDBC's `connectTimeout` is in milliseconds for MySQL, so the spelling must be exact.
            _ if key == "connect_timeout" => self.connect_timeout = Some(timeout(value)?),
            _ if dialect.is_mysql() => return self.read_mysql(key, value),
            _ => return self.read_postgres(key, value),
        }
        Ok(())
    }

    fn read_postgres(&mut self, key: &str, value: &str) -> Result<(), String> {
        match (plain(key).as_str(), plain(value).as_str()) {
            (
                key @ ("host" | "hostaddr" | "port" | "dbname" | "user" | "password" | "options"),
                _,
            ) => {
                self.pass(key, value);
            }
            ("applicationname", _) => self.pass("application_name", value),
            ("currentschema" | "searchpath" | "schema", _) => {
                self.pass("options[search_path]", value);
            }
            ("timezone", _) => self.pass("options[timezone]", value),
            _ if key.starts_with("options[") && key.ends_with(']') => self.pass(key, value),
            // The driver already behaves as these values ask.
            ("clientencoding", "utf8")
            | ("targetsessionattrs", "any")
            | ("channelbinding" | "gssencmode", "disable" | "prefer") => {}
            _ => {
                let known = "currentSchema, application_name, options=-c%20NAME=VALUE";
                return Err(unsupported(key, known));
            }
        }
        Ok(())
    }

    fn read_mysql(&mut self, key: &str, value: &str) -> Result<(), String> {
        match (plain(key).as_str(), plain(value).as_str()) {
            ("socket" | "unixsocket", _) => self.pass("socket", value),
            // The plus sign of an offset such as +02:00 was decoded as a space.
            ("timezone", _) => self.pass("timezone", &value.replace(' ', "+")),
            ("collation", _) => self.pass("collation", value),
            ("tlssniservername", _) => self.pass("tls-sni-servername", value),
            // Statements and results are always UTF-8.
            ("charset", "utf8mb4" | "utf8mb3" | "utf8") => self.pass("charset", value),
            // The driver already behaves as these values ask.
            ("characterencoding", "utf8") | ("useunicode" | "allowpublickeyretrieval", "true") => {}
            _ => return Err(unsupported(key, "socket, timezone, collation, charset=utf8mb4")),
        }
        Ok(())
    }

    fn pass(&mut self, key: &str, value: &str) {
        self.passed.push((key.to_owned(), value.to_owned()));
    }
}

/// Parses the value of `connect_timeout`.
///
/// # Errors
///
/// If it is not a number of seconds.
pub fn timeout(value: &str) -> Result<Duration, String> {
    let seconds: u32 = value.parse().map_err(|_| {
        "connect_timeout in the database URL must be a number of seconds".to_owned()
    })?;
    Ok(Duration::from_secs(if seconds == 0 { u32::MAX } else { seconds }.into()))
}

/// Removes the differences between spellings such as `sslMode`, `ssl-mode` and `ssl_mode`.
fn plain(text: &str) -> String {
    text.replace(['-', '_'], "").to_ascii_lowercase()
}

fn tls_mode(name: &str) -> Result<Tls, String> {
    let found =
        TLS_NAMES.iter().find(|(_, one, other)| [plain(one), plain(other)].contains(&plain(name)));
    found.map(|(mode, ..)| *mode).ok_or_else(|| {
        "unknown sslmode; use disable, prefer, require, verify-ca or verify-full".to_owned()
    })
}

fn unsupported(key: &str, known: &str) -> String {
    // Anything else may be the rest of a password that contains `?`.
    let is_name = key.chars().all(|char| char.is_ascii_alphanumeric() || "-_.".contains(char));
    let option = if is_name { format!("the option {key}") } else { "an option".to_owned() };
    format!(
        "{option} in the database URL, or its value, is not supported; remove it. Supported \
         options include sslmode, sslrootcert, sslcert, sslkey, connect_timeout, {known}"
    )
}
