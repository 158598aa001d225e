//! Reads a JDBC connection: the driver's URL, and then Quorate's options as `key=value` words.
//!
//! Each driver has its own syntax, so the URL itself is passed on unchanged.

use std::path::Path;
use std::time::Duration;

/// The keys of Quorate's options.
const KEYS: [&str; 8] =
    ["jars", "driver", "user", "password", "connect_timeout", "timezone", "principal", "keytab"];

/// The ends of the keys in a driver's URL whose values are hidden in messages.
const SECRET_KEYS: [&str; 4] = ["password", "pwd", "token", "secret"];

/// The usual driver for a scheme.
const DRIVERS: [(&str, &str); 9] = [
    ("postgresql", "postgresql.jar (Debian: libpostgresql-jdbc-java)"),
    ("mariadb", "mariadb-java-client.jar (Debian: libmariadb-java)"),
    ("mysql", "mysql-connector-j.jar"),
    ("hive2", "hive-jdbc-standalone.jar, or Spark's folder of jars,"),
    ("oracle", "ojdbc11.jar"),
    ("sqlserver", "mssql-jdbc.jar"),
    ("trino", "trino-jdbc.jar"),
    ("clickhouse", "clickhouse-jdbc-all.jar"),
    ("redshift", "redshift-jdbc42.jar"),
];

/// See the [module](self). It may contain a password, so it does not implement `Debug`.
#[derive(Default)]
pub(crate) struct Url {
    pub(super) url: String,
    /// Jar files, and folders of them.
    jars: Vec<String>,
    pub(super) driver: Option<String>,
    pub(super) user: Option<String>,
    pub(super) password: Option<String>,
    pub(super) principal: Option<String>,
    pub(super) keytab: Option<String>,
    pub(crate) connect_timeout: Option<Duration>,
    pub(crate) timezone: Option<String>,
}

impl Url {
    /// Parses a connection. `class_path` is the default for `jars`.
    pub(crate) fn parse(text: &str, class_path: Option<&str>) -> Result<Self, String> {
        let (mut found, mut url) = (Self::default(), text.trim());
        // After a semicolon or inside brackets, a word belongs to the driver.
        while let Some((head, word)) = url.rsplit_once(char::is_whitespace)
            && let Some((key, value)) = word.split_once('=')
            && (KEYS.contains(&key) || !head.contains([';', '(', '?']))
            && !(head.ends_with(';') && value.contains(';'))
            // Alone, it is the server's, as in `jdbc:hive2://h/; principal=hive/_HOST`.
            && !(key == "principal" && head.ends_with(';'))
        {
            found.set(key, value)?;
            url = head.trim_end();
        }
        let mut words = url.split_whitespace().zip(url.split_whitespace().skip(1));
        let is_option = |word: &str| word.split_once('=').is_some_and(|it| KEYS.contains(&it.0));
        if words.any(|(before, word)| is_option(word) && !before.ends_with(';')) {
            return Err(unknown_option());
        }
        if found.jars.is_empty() {
            // Java ignores the entries of a class path that do not exist.
            let entries = class_path.unwrap_or_default().split(':');
            let exists = |entry: &&str| Path::new(entry.trim_end_matches('*')).exists();
            found.jars = entries.filter(exists).map(str::to_owned).collect();
        }
        Ok(Self { url: url.to_owned(), ..found })
    }

    /// Options are read from the right, and the rightmost one wins.
    fn set(&mut self, key: &str, value: &str) -> Result<(), String> {
        match key {
            "jars" => drop(self.jars.splice(..0, value.split(':').map(decode))),
            "driver" => _ = self.driver.get_or_insert_with(|| decode(value)),
            "user" => _ = self.user.get_or_insert_with(|| decode(value)),
            "password" => _ = self.password.get_or_insert_with(|| decode(value)),
            "principal" => _ = self.principal.get_or_insert_with(|| decode(value)),
            "keytab" => _ = self.keytab.get_or_insert_with(|| decode(value)),
            "timezone" => _ = self.timezone.get_or_insert_with(|| decode(value)),
            "connect_timeout" => {
                let limit = quorate_runtime::database_url::timeout(value)?;
                self.connect_timeout.get_or_insert(limit);
            }
            _ => return Err(unknown_option()),
        }
        Ok(())
    }

    /// Returns the word after `jdbc:`.
    pub(super) fn scheme(&self) -> &str {
        let mut words = self.url.split(|it: char| !it.is_ascii_alphanumeric() && it != '-');
        words.nth(1).unwrap_or_default()
    }

    /// Lists the jars. A folder is listed too, for configuration files such as `core-site.xml`.
    pub(super) fn class_path(&self) -> Result<Vec<String>, String> {
        let mut paths = Vec::new();
        for entry in &self.jars {
            let path = entry.trim_end_matches("*.jar").trim_end_matches('*');
            let unreadable = |error| format!("cannot read {entry}: {error}; {}", self.advice());
            std::fs::File::open(path).map_err(unreadable)?;
            let files = std::fs::read_dir(path).into_iter().flatten().flatten();
            let files = files.map(|file| file.path().to_string_lossy().into_owned());
            let mut jars: Vec<_> = files.filter(|file| file.ends_with(".jar")).collect();
            jars.sort();
            paths.push(path.to_owned());
            paths.append(&mut jars);
        }
        if paths.is_empty() {
            return Err(format!("the connection names no JDBC driver; {}", self.advice()));
        }
        Ok(paths)
    }

    /// Says how to get the driver.
    pub(super) fn advice(&self) -> String {
        let known = DRIVERS.iter().find(|(scheme, _)| *scheme == self.scheme());
        format!(
            "install {} on the worker or add it to the workflow's `files`, and name it with \
             `quorate connection set --jar`, or with ` jars=PATH` after the URL",
            known.map_or("the database's JDBC driver", |(_, jar)| jar)
        )
    }

    /// Returns the texts that a driver's messages must not repeat.
    pub(super) fn secrets(&self) -> Vec<String> {
        let pairs = self.url.split([';', '&', '?']).filter_map(|pair| pair.split_once('='));
        let is_secret = |key: &str| SECRET_KEYS.iter().any(|it| key.to_lowercase().ends_with(it));
        let values = pairs.filter(|(key, _)| is_secret(key)).map(|(_, value)| value);
        // `//user:password@host`, or Oracle's `user/password@host`.
        let login = self.url.split_once('@').filter(|(head, _)| !head.contains([';', '?']));
        let login = login.and_then(|(head, _)| head.rsplit([':', '/']).next());
        let all = values.chain(login).chain(self.password.as_deref()).filter(|it| !it.is_empty());
        all.flat_map(|text| [text.to_owned(), decode(text)]).collect()
    }
}

/// The word is not quoted, because it may be the rest of a password.
fn unknown_option() -> String {
    format!(
        "unknown option after the JDBC URL; the options are {}. Write a space in a value as %20",
        KEYS.join(", ")
    )
}

fn decode(text: &str) -> String {
    let pair = format!("={}", text.replace('+', "%2B").replace('&', "%26"));
    url::form_urlencoded::parse(pair.as_bytes()).map(|(_, value)| value).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn options_are_separated_from_any_url() {
        for url in [
            "jdbc:hive2://h/d;a=b?c=d#e=f",
            "jdbc:sqlserver://h;applicationName=My App; user=x;encrypt=true;",
            "jdbc:oracle:thin:@(DESCRIPTION= (ADDRESS= (HOST=h)))",
        ] {
            let text = format!("{url} jars=a%3Ab:c  password=x%20+&=%25y\n");
            let found = Url::parse(&text, None).unwrap();
            assert_eq!((&*found.url, found.password.as_deref()), (url, Some("x +&=%y")));
            assert_eq!(found.jars, ["a:b", "c"]);
        }
    }

    #[test]
    fn a_stray_word_is_rejected_without_its_text() {
        for text in ["jdbc:x://h pasword=hush", "jdbc:x://h;a=b password=top hush"] {
            assert_eq!(Url::parse(text, None).err(), Some(unknown_option()));
        }
    }

    #[test]
    fn finds_the_passwords_in_a_url() {
        for text in ["jdbc:oracle:thin:u/hush@h", "jdbc:x://u:hush@h", "jdbc:x://h;PWD=hush;a=b@c"]
        {
            assert_eq!(Url::parse(text, None).unwrap().secrets(), ["hush", "hush"], "{text}");
        }
    }
}
