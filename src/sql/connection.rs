//! Finds the database of a task. No message repeats its URL, which may hold a password.

use std::path::Path;
use std::time::Duration;

use quorate_runtime::database_url::{Translated, translate};
use quorate_spec::sql::Dialect;
use url::Url;

use super::jdbc;
use quorate_runtime::task::Failure;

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
    /// The task's `timezone`, or that of a JDBC connection, or that of the workflow.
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

    /// Returns all that decides which rows a query finds: the URL without its password, and the zone.
    pub(super) fn identity(&self) -> String {
        let url = Url::parse(&self.url).ok().filter(|it| self.jdbc.is_none() && it.has_host());
        let url = url.map(|mut url| {
            let _ = url.set_password(None);
            url.to_string()
        });
        let parts = url.as_deref().unwrap_or(&self.url).split([' ', '?', '&', ';']);
        let is_kept =
            |part: &&str| !["password=", "ssl", "jars="].iter().any(|it| part.starts_with(it));
        format!("{:?} {:?}", Vec::from_iter(parts.filter(is_kept)), self.timezone)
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

/// Resolves `connection`: a URL, or the name of a variable that holds one.
pub(super) fn resolve(
    connection: &str,
    env: impl Fn(&str) -> Option<String>,
) -> Result<Target, Failure> {
    let mut target = resolve_url(connection, &env)?;
    let in_options = |options: String| options.to_ascii_lowercase().contains("timezone=");
    let has_zone = target.names_zone() || target.option("options").is_some_and(in_options);
    if !has_zone {
        target.timezone = env(quorate_runtime::protocol::sql::SESSION_ZONE_VARIABLE);
    }
    Ok(target)
}

fn resolve_url(connection: &str, env: impl Fn(&str) -> Option<String>) -> Result<Target, Failure> {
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
        let (file, query) = url.split_once('?').unwrap_or((&url, ""));
        let (zones, rest): (Vec<_>, Vec<_>) =
            query.split('&').partition(|it| it.starts_with("timezone="));
        let timezone =
            zones.last().and_then(|it| url::form_urlencoded::parse(it.as_bytes()).next());
        let timezone = timezone.map(|(_, name)| name.into_owned());
        let url = format!("{file}?{}", rest.join("&")).trim_end_matches('?').to_owned();
        return Ok(Target {
            dialect,
            url,
            has_own_ca: false,
            connect_timeout,
            jdbc: None,
            timezone,
        });
    }
    let Translated { url, has_own_ca, connect_timeout } =
        translate(&url, dialect, env).map_err(Failure::permanent)?;
    let connect_timeout = connect_timeout.unwrap_or(CONNECT_TIME_DEFAULT);
    Ok(Target { dialect, url, has_own_ca, connect_timeout, jdbc: None, timezone: None })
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
