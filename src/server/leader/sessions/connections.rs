//! Expands the connections of an attempt into the parameters and the environment of its order.
//!
//! Workers know nothing of connections. They receive ordinary settings, in which every credential
//! is a secret, so they mask it and keep it off their disks.

use std::collections::BTreeMap;

use quorate_api::encoding::to_base64;
use quorate_api::spec::check_variable;
use quorate_api::spec::connection::{self, Credentials, Parts, decode, encode};
use quorate_model::plan::{CONNECTION, ConnectionPlace, Service, connection_places};
use quorate_model::{
    AttemptConnections, Endpoint, Json, Name, PinnedConnection, Sealed, SecretPlace, SecretSlot,
};
use quorate_runtime::protocol::messages::StartTask;
use quorate_runtime::protocol::secret::{Secret, Secrets};
use serde_json::{Value, json};

use crate::keyring::Keyring;

/// Adds the connections to an order whose secrets are decrypted, or makes the order fail.
pub(super) fn expand(task: &mut StartTask, connections: &AttemptConnections, keyring: &Keyring) {
    let Ok(secrets) = &mut task.secrets else { return };
    let has_setup = task.project.as_ref().is_some_and(|project| project.setup.is_some());
    let mut order = Order { params: task.params.value(), env: &mut task.env, secrets, has_setup };
    match order.expand(task.kind.as_str(), connections, keyring) {
        Ok(kerberos) => {
            task.params = Json::new(&order.params);
            if kerberos.is_some() {
                task.project.0.get_or_insert_default().escort.0.kerberos = kerberos;
            }
        }
        Err(reason) => task.secrets = Err(reason),
    }
}

/// A connection with its credentials decrypted.
struct Open {
    endpoint: Endpoint,
    credentials: Credentials,
    /// Whether even the host is confidential, because the URL came from a secret.
    is_from_secret: bool,
}

impl Open {
    fn of(pinned: &PinnedConnection, keyring: &Keyring) -> Result<Self, String> {
        let open = |name: &Name, sealed: &Sealed| {
            keyring.open(name, sealed).map_err(|error| {
                if sealed.is_encrypted() {
                    format!("the leader cannot decrypt it: {error}")
                } else {
                    format!("the leader cannot read secret {name}: {error}")
                }
            })
        };
        let mut credentials = Credentials::default();
        if let Some(sealed) = &pinned.connection.sealed {
            credentials = serde_json::from_str(open(&pinned.name, sealed)?.reveal())
                .map_err(|_| "its stored credentials are invalid; set it again")?;
        }
        if let Some((name, sealed)) = &pinned.secret {
            credentials.password = Some(open(name, sealed)?.reveal().to_owned());
        }
        let endpoint = pinned.connection.endpoint.clone();
        connection::check_password(&endpoint, credentials.password.as_deref())?;
        Ok(Self { endpoint, credentials, is_from_secret: false })
    }

    fn is_jdbc(&self) -> bool {
        self.endpoint.url.starts_with("jdbc:")
    }

    /// The principal and the keytab.
    fn kerberos(&self) -> Option<(String, String)> {
        let option = |key: &str| self.endpoint.options.get(key).cloned();
        option("principal").zip(option("keytab"))
    }

    /// The user and the password, percent-encoded.
    fn login(&self) -> impl Iterator<Item = (&'static str, String)> {
        let both = [("user", &self.endpoint.user), ("password", &self.credentials.password)];
        both.into_iter().filter_map(|(key, value)| Some((key, encode(value.as_ref()?))))
    }

    /// Returns the URL for other programs, with as much of the login as they accept in it.
    fn url(&self) -> String {
        let url = self.credentials.reveal(&self.endpoint.url);
        let (parts, user) = (Parts::of(&self.endpoint.url), self.endpoint.user.as_deref());
        let password = match (parts.scheme, user) {
            ("jdbc" | "s3" | "sqlite", _) | ("http" | "https", None) => return url,
            // A URL without a host cannot have a user before it.
            _ if parts.host.is_empty() => {
                let add = |url: String, (key, value)| format!("{url}{}{key}={value}", joint(&url));
                return self.login().fold(url, add);
            }
            ("ssh", _) => None,
            _ => self.credentials.password.as_deref().map(|it| format!(":{}", encode(it))),
        };
        let login = [user.map(encode), password].into_iter().flatten().collect::<String>();
        if login.is_empty() { url } else { url.replacen("://", &format!("://{login}@"), 1) }
    }

    /// Returns the string that a `sql` task reads. A JDBC URL is followed by its settings.
    fn for_sql(&self) -> String {
        let Endpoint { driver, jars, options, .. } = &self.endpoint;
        if !self.is_jdbc() {
            return self.url();
        }
        let jars = jars.iter().map(|jar| encode(jar)).reduce(|all, jar| format!("{all}:{jar}"));
        let mut words: Vec<(&str, String)> = self.login().collect();
        words.extend(jars.map(|jars| ("jars", jars)));
        words.extend(driver.iter().map(|class| ("driver", encode(class))));
        words.extend(options.iter().map(|(key, value)| (key.as_str(), encode(value))));
        words.into_iter().fold(self.url(), |all, (key, value)| format!("{all} {key}={value}"))
    }
}

/// Returns the character with which a query parameter is added to a URL.
fn joint(url: &str) -> char {
    if url.contains('?') { '&' } else { '?' }
}

/// The parts of a start order that a connection changes.
struct Order<'t> {
    params: Value,
    env: &'t mut BTreeMap<String, String>,
    secrets: &'t mut Secrets,
    has_setup: bool,
}

impl Order<'_> {
    /// Returns the Kerberos login for the task's programs. A JDBC session makes its own.
    fn expand(
        &mut self,
        kind: &str,
        connections: &AttemptConnections,
        keyring: &Keyring,
    ) -> Result<Option<(String, String)>, String> {
        let AttemptConnections { pinned, variables } = connections;
        let mut places = connection_places(kind, &self.params);
        places.retain(|it| it.service != Service::Database || pinned.contains_key(&it.name));
        let mut opened = BTreeMap::new();
        for name in places.iter().map(|place| &place.name).chain(variables.values()) {
            let open =
                pinned.get(name).map_or_else(|| self.variable(name), |it| Open::of(it, keyring));
            opened.insert(name, open.map_err(|reason| format!("connection {name}: {reason}"))?);
        }
        for Open { credentials, .. } in opened.values() {
            for value in credentials.secrets() {
                self.mask(&value);
            }
        }
        for place in &places {
            let added = self.add(place, &opened[&place.name]);
            added.map_err(|reason| format!("connection {}: {reason}", place.name))?;
        }
        for (prefix, name) in variables {
            self.add_variables(prefix, &opened[name]);
        }
        let logins: BTreeMap<_, _> =
            variables.values().filter_map(|it| opened[it].kerberos()).collect();
        if logins.len() > 1 {
            let names: Vec<_> = logins.keys().collect();
            return Err(format!(
                "a task has one Kerberos ticket, but its connections name {names:?}"
            ));
        }
        Ok(logins.into_iter().next())
    }

    /// Reads the variable that overrides a connection.
    fn variable(&self, name: &str) -> Result<Open, String> {
        let mut env = self.env.clone();
        self.secrets.fill(&mut self.params.clone(), &mut env)?;
        let given = Endpoint { url: env.remove(name).unwrap_or_default(), ..Endpoint::default() };
        let (endpoint, credentials) = connection::separate(given, None)
            .map_err(|reason| format!("the task's variable of that name overrides it: {reason}"))?;
        let is_from_secret = self.secrets.variables().any(|other| other == name);
        Ok(Open { endpoint, credentials, is_from_secret })
    }

    /// Makes the worker mask a value. Returns its name, which no real secret can have.
    fn mask(&mut self, value: &str) -> Name {
        let name = format!("connection-{}", self.secrets.values.len());
        let name: Name = name.parse().expect("the name is valid");
        self.secrets.values.insert(name.clone(), Secret::new(value));
        name
    }

    fn add_slot(&mut self, place: SecretPlace, at: usize, value: &str) {
        let (secret, at) = (self.mask(value), u32::try_from(at).unwrap_or(u32::MAX));
        self.secrets.slots.push(SecretSlot { secret, place, at });
    }

    fn set_variable(&mut self, name: String, value: String, is_secret: bool) {
        let place = SecretPlace::Env(name.clone());
        self.secrets.slots.retain(|slot| slot.place != place);
        if is_secret {
            self.add_slot(place, 0, &value);
        }
        self.env.insert(name, if is_secret { String::new() } else { value });
    }

    /// Returns a parameter, and creates it as null if it is missing.
    fn param(&mut self, pointer: &str) -> &mut Value {
        pointer.split('/').skip(1).fold(&mut self.params, |value, step| {
            match step.parse::<usize>() {
                Ok(at) if value.is_array() => &mut value[at],
                Ok(_) | Err(_) => &mut value[step],
            }
        })
    }

    /// Sets a parameter, unless the task has it. Header names and SSH options ignore case.
    fn set_default(&mut self, parent: &str, key: &str, value: Value) -> bool {
        let fields = self.param(parent);
        let is_set =
            fields.as_object().is_some_and(|it| it.keys().any(|it| it.eq_ignore_ascii_case(key)));
        if !is_set {
            fields[key] = value;
        }
        !is_set
    }

    fn set_secret_default(&mut self, parent: &str, key: &str, value: &str) {
        if self.set_default(parent, key, json!("")) {
            self.add_slot(SecretPlace::Params(format!("{parent}/{key}")), 0, value);
        }
    }

    fn add(&mut self, place: &ConnectionPlace, open: &Open) -> Result<(), String> {
        let problem = match place.service {
            service if connection::service(&open.endpoint.url) != Some(service) => match service {
                Service::Database => "this task needs a postgres:, mysql:, sqlite: or jdbc: URL",
                Service::Http => "this task needs an http: or https: URL",
                Service::Ssh => "this task needs an ssh: URL",
                Service::Bucket => "a file needs a connection with an s3: URL",
            },
            Service::Http if open.kerberos().is_some() => {
                "an `http` task cannot use Kerberos; run `curl --negotiate` in a script"
            }
            Service::Database | Service::Http | Service::Ssh | Service::Bucket => {
                return self.add_settings(place, open);
            }
        };
        // The setup script may export a variable of that name.
        let may_be_variable = place.service == Service::Database && self.has_setup;
        if may_be_variable { Ok(()) } else { Err(problem.to_owned()) }
    }

    fn add_settings(&mut self, place: &ConnectionPlace, open: &Open) -> Result<(), String> {
        let ConnectionPlace { parent, service, name } = place;
        if let Some(fields) = self.param(parent).as_object_mut() {
            fields.remove(CONNECTION);
        }
        match service {
            Service::Database => {
                // Under its own name, a setup script can override it. A shell drops odd names.
                let spare = || format!("_CONNECTION_{}", self.env.len());
                let name = check_variable(name).map_or_else(|_| spare(), |()| name.clone());
                self.set_default(parent, CONNECTION, json!(name));
                self.set_variable(name, open.for_sql(), !open.credentials.is_empty());
            }
            Service::Http => self.add_http(parent, open)?,
            Service::Ssh => self.add_ssh(parent, open),
            Service::Bucket => self.add_bucket(parent, open)?,
        }
        Ok(())
    }

    /// Puts the connection's URL around a path. No path can change the host.
    fn rebase(&mut self, pointer: &str, open: &Open, is_request: bool) -> Result<(), String> {
        let url = open.credentials.reveal(&open.endpoint.url);
        let (base, query) = url.split_once('?').unwrap_or((&url, ""));
        let place = SecretPlace::Params(pointer.to_owned());
        let mut path = self.param(pointer).as_str().unwrap_or_default().to_owned();
        let starts_with_secret =
            self.secrets.slots.iter().any(|it| it.place == place && it.at == 0);
        if starts_with_secret || !(path.is_empty() || path.starts_with('/')) {
            let key = pointer.rsplit('/').next().unwrap_or_default();
            return Err(format!("`{key}` is appended to its URL, so it must start with /"));
        }
        let has_base_path = base.trim_end_matches('/').matches('/').count() > 2;
        if is_request && has_base_path && quorate_expression::leaves_its_root(&path) {
            let advice = "remove `..`, or use a connection with a shorter URL";
            return Err(format!("the path leaves the base path of its URL; {advice}"));
        }
        let base = if path.is_empty() { base } else { base.trim_end_matches('/') };
        if open.is_from_secret || !open.endpoint.url.starts_with(base) {
            self.add_slot(place.clone(), 0, base);
            // The slots of a string are in ascending order.
            self.secrets.slots.rotate_right(1);
        } else {
            let shift = u32::try_from(base.len()).unwrap_or(u32::MAX);
            for slot in self.secrets.slots.iter_mut().filter(|slot| slot.place == place) {
                slot.at = slot.at.saturating_add(shift);
            }
            path.insert_str(0, base);
        }
        if !query.is_empty() {
            path.push(joint(&path));
            if open.is_from_secret || !open.credentials.hidden.is_empty() {
                self.add_slot(place, path.len(), query);
            } else {
                path.push_str(query);
            }
        }
        *self.param(pointer) = path.into();
        Ok(())
    }

    fn add_http(&mut self, parent: &str, open: &Open) -> Result<(), String> {
        let Endpoint { user, options, .. } = &open.endpoint;
        let path = format!("{parent}/path");
        self.rebase(&path, open, true)?;
        let url = self.param(parent).as_object_mut().and_then(|fields| fields.remove("path"));
        self.set_default(parent, "url", json!(url));
        let path = SecretPlace::Params(path);
        for slot in self.secrets.slots.iter_mut().filter(|slot| slot.place == path) {
            slot.place = SecretPlace::Params(format!("{parent}/url"));
        }
        let poll = format!("{parent}/job/poll");
        // A URL that starts with a secret may look like a path here.
        let first = (SecretPlace::Params(poll.clone()), 0);
        if self.params.pointer(&poll).and_then(Value::as_str).is_some_and(|it| it.starts_with('/'))
            && !self.secrets.slots.iter().any(|slot| (&slot.place, slot.at) == (&first.0, first.1))
        {
            self.rebase(&poll, open, true)?;
        }
        let (header, password) = (options.get("header"), open.credentials.password.as_deref());
        let value = match user {
            Some(user) => {
                let login = format!("{user}:{}", password.unwrap_or_default());
                Some(format!("Basic {}", to_base64(login.as_bytes())))
            }
            None if header.is_some() => password.map(str::to_owned),
            None => password.map(|token| format!("Bearer {token}")),
        };
        if let Some(value) = value {
            let header = header.map_or("authorization", String::as_str);
            self.set_secret_default(&format!("{parent}/headers"), header, &value);
        }
        let tls = format!("{parent}/tls");
        for (key, value) in options.iter().filter(|(key, _)| *key != "header") {
            self.set_default(
                &tls,
                "verify",
                json!(options.get("verify").is_none_or(|it| it == "true")),
            );
            self.set_default(&tls, key, json!(value));
        }
        Ok(())
    }

    fn add_ssh(&mut self, parent: &str, open: &Open) {
        let Parts { host, port, .. } = Parts::of(&open.endpoint.url);
        self.set_default(parent, "host", json!(host));
        self.set_default(parent, "port", json!(port.parse::<u16>().ok()));
        self.set_default(parent, "user", json!(open.endpoint.user));
        if let Some(key) = &open.credentials.password {
            self.set_secret_default(parent, "key", key);
        }
        let of_openssh = format!("{parent}/options");
        for (key, value) in &open.endpoint.options {
            let is_own = matches!(key.as_str(), "known_hosts" | "config");
            self.set_default(if is_own { parent } else { &of_openssh }, key, json!(value));
        }
    }

    fn add_bucket(&mut self, parent: &str, open: &Open) -> Result<(), String> {
        let keys = open.endpoint.user.as_ref().zip(open.credentials.password.as_ref());
        let (id, key) =
            keys.ok_or("set the access key ID as its user, and the key as its password")?;
        let settings = format!("{parent}/s3");
        self.set_default(&settings, "access_key_id", json!(id));
        self.set_secret_default(&settings, "secret_access_key", key);
        for (key, value) in &open.endpoint.options {
            self.set_default(&settings, key, json!(value));
        }
        let (pointer, base) = (format!("{parent}/path"), open.endpoint.url.trim_end_matches('/'));
        let path = self.param(&pointer).as_str().unwrap_or_default();
        if !path.starts_with("s3://") {
            return self.rebase(&pointer, open, false);
        }
        let is_inside = path.strip_prefix(base).is_some_and(|rest| rest.starts_with('/'));
        is_inside.then_some(()).ok_or_else(|| "the path must start with its URL".to_owned())
    }

    fn add_variables(&mut self, prefix: &str, open: &Open) {
        let Open { endpoint, credentials, is_from_secret } = open;
        let Parts { scheme, host, port, rest } = Parts::of(&endpoint.url);
        let port = match (port, scheme) {
            ("", "postgres" | "postgresql") => "5432",
            ("", "mysql" | "mariadb") => "3306",
            ("", "http") => "80",
            ("", "https") => "443",
            ("", "ssh") => "22",
            (port, _) => port,
        };
        let database = match scheme {
            "sqlite" => rest.strip_prefix("//").unwrap_or(rest).split('?').next(),
            "jdbc" => rest.strip_prefix('/').and_then(|path| path.split(['?', ';', ':']).next()),
            _ => rest.strip_prefix('/').and_then(|path| path.split('?').next()),
        };
        let decoded = |text: &str| decode(text).unwrap_or_else(|_| text.to_owned());
        let url = open.url();
        let has_password =
            credentials.password.as_ref().is_some_and(|it| url.contains(&encode(it)));
        let mut all = vec![
            ("URL", url, has_password || !credentials.hidden.is_empty() || *is_from_secret),
            ("HOST", decoded(host), false),
            ("PORT", port.to_owned(), false),
            ("DATABASE", decoded(database.unwrap_or_default()), false),
            ("USER", endpoint.user.clone().unwrap_or_default(), false),
            (
                "PASSWORD",
                credentials.password.clone().unwrap_or_default(),
                credentials.password.is_some(),
            ),
        ];
        if open.is_jdbc() {
            all.push(("DRIVER", endpoint.driver.clone().unwrap_or_default(), false));
            all.push(("JARS", endpoint.jars.join(":"), false));
        }
        all.extend(
            endpoint.options.iter().map(|(key, value)| (key.as_str(), value.clone(), false)),
        );
        for (suffix, value, is_secret) in all {
            let name = format!("{prefix}_{}", suffix.to_ascii_uppercase());
            if !self.env.contains_key(&name) {
                self.set_variable(name, value, is_secret);
            }
        }
    }
}
