//! Data sources: the connection of SQL tasks, and the settings of programs that connect themselves.

use super::context::{Context, Shared};
use super::fields::{self, Fields};
use super::model::DataSource;
use super::text::Text;
use crate::report::NeedKind;
use crate::yaml::Map;
use crate::{names, password};

/// Driver options that the native drivers understand, in lower case.
const KEPT: [&str; 7] =
    ["ssl", "usessl", "sslmode", "sslrootcert", "sslcert", "currentschema", "options"];

/// Driver options that change no result, in lower case.
const HARMLESS: [&str; 12] = [
    "allowloadlocalinfile",
    "allowlocalinfile",
    "allowmultiqueries",
    "allowpublickeyretrieval",
    "allowurlinlocalinfile",
    "applicationname",
    "autodeserialize",
    "autoreconnect",
    "characterencoding",
    "connecttimeout",
    "rewritebatchedstatements",
    "useunicode",
];

/// A data source.
#[derive(Debug)]
pub(super) struct Source {
    /// The first part of its secret names.
    prefix: String,
    connection: String,
    /// The type, such as `MYSQL`. May be empty.
    pub(super) kind: String,
    /// Whether the input does not state the type.
    pub(super) is_guessed: bool,
    /// The name, or else the id.
    label: String,
    /// The definition, if the input has an address without a credential in it.
    known: Option<DataSource>,
}

/// The URL scheme of a type that needs no JDBC driver.
fn native_scheme(kind: &str) -> Option<&'static str> {
    match kind {
        "MYSQL" | "DORIS" | "STARROCKS" | "OCEANBASE" => Some("mysql"),
        "POSTGRESQL" | "REDSHIFT" => Some("postgres"),
        _ => None,
    }
}

fn has_credential(url: &str) -> bool {
    // Oracle writes `thin:@host` without a login, and `thin:user/password@host` with one.
    let has_login = url.split_once('@').is_some_and(|(head, _)| !head.ends_with(':'));
    let mut keys = url.split(['?', '&', ';', ':']).filter_map(|pair| pair.split_once('='));
    has_login || keys.any(|(key, _)| password::is_sensitive(key)) || !password::find(url).is_empty()
}

impl DataSource {
    /// The URL for a JDBC driver, and the names of the options that it lacks. Drivers differ in
    /// how they take options, so only those of MySQL and PostgreSQL get them.
    fn jdbc_url(&self) -> (String, Vec<String>) {
        let (mut url, mut lost) = (self.address.clone(), Vec::new());
        // Hive's driver finds the server's principal before its other options.
        if !self.server_principal.is_empty() && !url.contains(";principal=") {
            let end = url.find(['?', '#']).unwrap_or(url.len());
            url.insert_str(end, &format!(";principal={}", self.server_principal));
        }
        for (key, value) in &self.options {
            let pair = format!("{key}={}", value.replace(' ', "%20"));
            if native_scheme(&self.kind).is_none() || has_credential(&pair) {
                lost.push(key.clone());
            } else {
                url = format!("{url}{}{pair}", if url.contains('?') { '&' } else { '?' });
            }
        }
        (url, lost)
    }

    /// The URL of the connection, and the names of the options that it lacks.
    fn connection_url(&self) -> Option<(String, Vec<String>)> {
        let (url, mut lost) = self.jdbc_url();
        let Some(scheme) = native_scheme(&self.kind) else {
            return url.starts_with("jdbc:").then_some((url, lost));
        };
        let (_, rest) = url.split_once("://")?;
        let (place, query) = rest.split_once('?').unwrap_or((rest, ""));
        let mut kept = Vec::new();
        for (key, value) in query.split('&').filter_map(|pair| pair.split_once('=')) {
            let lower = key.to_lowercase();
            if KEPT.contains(&lower.as_str()) {
                kept.push(format!("{key}={value}"));
            } else if !HARMLESS.contains(&lower.as_str()) {
                lost.push(key.to_owned());
            }
        }
        let mark = if kept.is_empty() { "" } else { "?" };
        // The native drivers take one host.
        (!place.contains(','))
            .then(|| (format!("{scheme}://{place}{mark}{}", kept.join("&")), lost))
    }
}

impl Context<'_, '_> {
    /// Looks up the data source whose id is in `key`. `kind` is the type that the task states.
    pub(super) fn data_source(
        &mut self,
        params: &Fields,
        key: &str,
        kind: &str,
    ) -> Result<Source, String> {
        let (id, stated) = (fields::code(params.get(key)), params.word(&format!("{key}Name")));
        if id.is_empty() && stated.is_empty() {
            return Err("it names no data source".to_owned());
        }
        let known = self.catalog.installation.data_sources.get(&id);
        let name = known.map_or(stated, |source| source.name.clone());
        let name = self.stored_name("datasources", &id).unwrap_or(name);
        let kind = known.map(|source| &*source.kind).filter(|k| !k.is_empty()).unwrap_or(kind);
        let (label, wanted) = if name.is_empty() {
            (id.clone(), format!("datasource-{id}"))
        } else {
            (name.clone(), name)
        };
        let Shared { source_names, connection_names, sources, ids, .. } = &mut *self.shared;
        // Exports of different installations may use one id or name for different data sources.
        let key = format!("{id} {}", if wanted == label { &label } else { kind });
        let (prefix, connection) = sources
            .entry(key)
            .or_insert_with(|| {
                let is_usable = label.is_ascii() && label.starts_with(char::is_alphabetic);
                let base = if is_usable { label.clone() } else { format!("data source {id}") };
                let prefix = names::secret(&base.chars().take(60).collect::<String>());
                (source_names.claim(&prefix), connection_names.claim(&names::workflow(&wanted)))
            })
            .clone();
        ids["datasources"][&id] = connection.as_str().into();
        let known =
            known.filter(|it| !it.address.is_empty() && !has_credential(&it.address)).cloned();
        Ok(Source { prefix, connection, kind: kind.to_owned(), is_guessed: false, label, known })
    }

    /// Declares the connection of a data source, or asks for it with an `example` of its URL.
    /// Returns its name.
    pub(super) fn connection(&mut self, source: &Source, example: &str) -> String {
        let name = source.connection.clone();
        let declared = source.known.as_ref().and_then(|known| {
            let (url, lost) = known.connection_url()?;
            let mut connection = Map::new().with("url", url);
            connection.set_nonempty("user", &known.user);
            if let [principal, keytab] = &known.login
                && !principal.is_empty()
                && !keytab.is_empty()
            {
                connection
                    .set("options", Map::new().with("principal", principal).with("keytab", keytab));
            }
            let probe = Map::new().with("connections", Map::new().with(&name, connection.clone()));
            quorate_spec::project::read_project(&probe.to_document()).ok()?;
            Some((connection, lost))
        });
        let Some((mut connection, lost)) = declared else {
            let purpose = format!("the data source {}: {example}", source.label);
            self.notes.need(NeedKind::Connection, &name, purpose);
            return name;
        };
        if connection.get("options").is_some() {
            self.needs_work(format!("put the keytab of the connection {name} on each worker"));
        } else if source.known.as_ref().is_some_and(|it| !it.server_principal.is_empty()) {
            self.needs_work(format!(
                "the data source uses Kerberos; add the options `principal` and `keytab` to the \
                 connection {name}"
            ));
        } else {
            connection.set("secret", self.source_secret(source, "PASSWORD", "the password"));
        }
        self.report_lost(source, &lost);
        if native_scheme(&source.kind).is_none() {
            self.needs_work(format!("add the JDBC driver to the connection {name}, as `jars`"));
        }
        self.shared.settings.connections.insert(name.clone(), connection);
        name
    }

    fn report_lost(&mut self, source: &Source, options: &[String]) {
        if !options.is_empty() {
            let (label, options) = (&source.label, options.join(", "));
            self.changed(format!(
                "these options of the data source {label} were left out: {options}"
            ));
        }
    }

    /// A variable that holds one setting of a data source.
    pub(super) fn source_variable(&mut self, source: &Source, suffix: &str, what: &str) -> Text {
        let name = format!("{}_{suffix}", source.prefix.to_lowercase());
        let value = source.known.as_ref().and_then(|known| match suffix {
            "jdbc_url" => Some(known.jdbc_url()),
            "host" => Some((known.address.clone(), Vec::new())),
            "user" => Some((known.user.clone(), Vec::new())),
            _ => None,
        });
        if let Some((value, lost)) = value {
            self.report_lost(source, &lost);
            self.shared.settings.variables.insert(name.clone(), value.into());
        } else {
            let purpose = format!("the {what} of the data source {}", source.label);
            self.notes.need(NeedKind::Variable, &name, purpose);
        }
        Text::value(format!("vars.{name}"))
    }

    /// A secret that holds one setting of a data source.
    pub(super) fn source_secret(&mut self, source: &Source, suffix: &str, what: &str) -> String {
        let name = format!("{}_{suffix}", source.prefix);
        let purpose = format!("the data source {}: {what}", source.label);
        self.named_secret((String::new(), name.clone()), &name, purpose)
    }

    /// The URL, the user and the password for a program that connects through JDBC.
    pub(super) fn jdbc(&mut self, source: &Source) -> [Text; 3] {
        [
            self.source_variable(source, "jdbc_url", "JDBC URL"),
            self.source_variable(source, "user", "user name"),
            Text::secret(self.source_secret(source, "PASSWORD", "the password")),
        ]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn url(kind: &str, address: &str, option: (&str, &str)) -> Option<String> {
        let options = [(option.0.to_owned(), option.1.to_owned())].into();
        let source = DataSource {
            kind: kind.into(),
            address: address.into(),
            options,
            ..DataSource::default()
        };
        source.connection_url().map(|(url, lost)| format!("{url} {lost:?}"))
    }

    #[test]
    fn an_option_is_kept_or_reported_unless_it_is_harmless() {
        let mysql = url(
            "MYSQL",
            "jdbc:mysql://h:1/d?useSSL=false&useUnicode=true",
            ("serverTimezone", "UTC"),
        );
        assert_eq!(mysql.unwrap(), r#"mysql://h:1/d?useSSL=false ["serverTimezone"]"#);
        let postgres = url("POSTGRESQL", "jdbc:postgresql://h/d", ("currentSchema", "dw"));
        assert_eq!(postgres.unwrap(), "postgres://h/d?currentSchema=dw []");
        assert_eq!(
            url("HIVE", "jdbc:hive2://h/d", ("a", "b")).unwrap(),
            r#"jdbc:hive2://h/d ["a"]"#
        );
        assert_eq!(url("DORIS", "jdbc:mysql:loadbalance://a:1,b:1/d", ("a", "b")), None);
    }

    #[test]
    fn an_address_with_a_credential_is_recognized() {
        for url in ["jdbc:oracle:thin:a/b@h", "jdbc:x://h;trustStorePassword=b", "jdbc:x://a:b@h"] {
            assert!(has_credential(url), "{url}");
        }
        assert!(!has_credential("jdbc:oracle:thin:@//h:1521/d"));
    }
}
