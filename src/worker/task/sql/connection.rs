//! Translates a database URL for the driver.
//!
//! The driver ignores options that it does not know, so each option is checked here. It is either
//! applied or rejected. No message repeats the URL, which may hold a password.

use std::path::Path;
use std::time::Duration;

use quorate_spec::sql::Dialect;
use url::Url;

use super::super::child::Failure;
use super::jdbc;

/// How long connecting and logging in may take, unless the URL sets `connect_timeout`.
const CONNECT_TIME_DEFAULT: Duration = Duration::from_secs(60);

/// The database of a task. It may contain a password, so it does not implement `Debug`.
pub(super) struct Target {
    pub(super) dialect: Dialect,
    /// The URL, with options in the driver's spelling.
    pub(super) url: String,
    /// Whether the user named a CA, which must then be the only one trusted.
    pub(super) has_own_ca: bool,
    pub(super) connect_timeout: Duration,
    /// Replaces `url` if the database is reached through JDBC.
    pub(super) jdbc: Option<jdbc::Url>,
    /// The task's `timezone`, or that of a JDBC connection.
    pub(super) timezone: Option<String>,
}

impl Target {
    /// Returns the value of an option of the URL.
    pub(super) fn option(&self, option: &str) -> Option<String> {
        let url = Url::parse(&self.url).ok()?;
        url.query_pairs().filter(|(key, _)| key == option).last().map(|(_, value)| value.into())
    }

    /// Returns whether the connection has Quorate's option for a time zone.
    pub(super) fn names_zone(&self) -> bool {
        let has = |name: &&str| self.jdbc.is_none() && self.option(name).is_some();
        self.timezone.is_some() || ["timezone", "options[timezone]"].iter().any(has)
    }

    /// Reads the PEM file that an option of the URL names.
    pub(super) fn pem(&self, option: &str) -> Result<Option<Vec<u8>>, sqlx::Error> {
        let Some(path) = self.option(option) else { return Ok(None) };
        // `PGSSLROOTCERT` may hold the certificate itself.
        if path.trim_start().starts_with("-----BEGIN") {
            return Ok(Some(path.as_bytes().to_vec()));
        }
        let text = quorate_runtime::text_file::read(Path::new(&path)).map_err(|error| {
            sqlx::Error::InvalidArgument(format!("cannot read the TLS file {path}: {error}"))
        })?;
        Ok(Some(text.into_bytes()))
    }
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

/// Resolves `connection`: a URL, or the name of a variable that holds one.
pub(super) fn resolve(
    connection: &str,
    env: impl Fn(&str) -> Option<String>,
) -> Result<Target, Failure> {
    let url = if connection.contains(':') { Some(connection.to_owned()) } else { env(connection) };
    let url = url.ok_or_else(|| {
        Failure::permanent(format!(
            "environment variable {connection} is not set, and the task has no connection of that \
             name; create one with `quorate connection set`, or put the URL in the task's `env`"
        ))
    })?;
    let dialect = Dialect::of_url(&url).ok_or_else(|| {
        Failure::permanent("the database URL must start with jdbc:, postgres:, mysql: or sqlite:")
    })?;
    if url.starts_with("jdbc:") {
        let jdbc =
            jdbc::Url::parse(&url, env("CLASSPATH").as_deref()).map_err(Failure::permanent)?;
        let connect_timeout = jdbc.connect_timeout.unwrap_or(CONNECT_TIME_DEFAULT);
        return Ok(Target {
            dialect,
            url,
            has_own_ca: false,
            connect_timeout,
            timezone: jdbc.timezone.clone(),
            jdbc: Some(jdbc),
        });
    }
    if dialect == Dialect::Sqlite {
        // This driver rejects unknown options itself.
        let connect_timeout = CONNECT_TIME_DEFAULT;
        return Ok(Target {
            dialect,
            url,
            has_own_ca: false,
            connect_timeout,
            jdbc: None,
            timezone: None,
        });
    }
    translate(&url, dialect, env).map_err(Failure::permanent)
}

fn translate(
    url: &str,
    dialect: Dialect,
    env: impl Fn(&str) -> Option<String>,
) -> Result<Target, String> {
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
    let connect_timeout = connect_timeout.unwrap_or(CONNECT_TIME_DEFAULT);
    Ok(Target { dialect, url: url.into(), has_own_ca, connect_timeout, jdbc: None, timezone: None })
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
pub(super) fn timeout(value: &str) -> Result<Duration, String> {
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

#[cfg(test)]
mod tests {
    use super::*;

    fn options(url: &str, env: &[(&str, &str)]) -> Result<String, String> {
        let env = |name: &str| env.iter().find(|pair| pair.0 == name).map(|pair| pair.1.to_owned());
        let target = resolve(url, env).map_err(|failure| failure.message().to_owned())?;
        Ok(Url::parse(&target.url).unwrap().query().unwrap_or_default().to_owned())
    }

    #[test]
    fn a_named_ca_turns_verification_on() {
        for (url, expected) in [
            ("postgres://h/d?sslmode=require", "ssl-mode=require"),
            ("postgres://h/d?sslmode=require&sslrootcert=c", "ssl-ca=c&ssl-mode=verify-ca"),
            ("postgres://h/d?sslrootcert=system", "ssl-ca=%2Fdev%2Fnull&ssl-mode=verify-full"),
            ("postgres://h/d?host=/run&sslrootcert=c", "host=%2Frun"),
            ("mysql://h/d?sslrootcert=c", "ssl-ca=c&ssl-mode=verify_ca"),
            ("mysql://h/d?sslMode=verify-full&ssl_ca=c", "ssl-ca=c&ssl-mode=verify_identity"),
            ("mysql://h/d?ssl-mode=REQUIRED&useSSL=false", "ssl-mode=required"),
        ] {
            assert_eq!(options(url, &[]).as_deref(), Ok(expected), "{url}");
        }
        let env = [("PGSSLROOTCERT", "c"), ("PGSSLMODE", "verify-full")];
        assert_eq!(options("postgres://h/d", &env).unwrap(), "ssl-ca=c&ssl-mode=verify-full");
        assert_eq!(options("postgres://h/d?sslmode=disable", &env).unwrap(), "ssl-mode=disable");
    }

    #[test]
    fn an_option_that_cannot_be_applied_is_rejected_without_its_value() {
        for (url, expected) in [
            ("postgres://h/d?channel_binding=require&password=hush", "option channel_binding"),
            ("postgres://h/d?sslpassword=hush", "option sslpassword"),
            ("postgres://u:1?hush@h/d", "an option in"),
            ("postgres://h/d?password=x#hush", "contains #"),
            ("postgres://h/d?sslmode=hush", "unknown sslmode"),
            ("postgres://h/d?connect_timeout=hush", "number of seconds"),
            ("mysql://h/d?currentSchema=hush", "option currentSchema"),
            ("mysql://h/d?charset=latin1", "option charset"),
            ("mysql://h/d?sslmode=disable&sslrootcert=hush", "disables TLS"),
        ] {
            let error = options(url, &[]).unwrap_err();
            assert!(error.contains(expected) && !error.contains("hush"), "{url}: {error}");
        }
    }
}
