//! Named connections: the address of a database or service, and the credentials for it.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::types::id::Name;
use crate::types::secret::Sealed;

/// The part of a connection that viewers may read.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Endpoint {
    /// The URL without the user and the password. Other credentials in it are replaced by `***`.
    pub url: String,
    /// The user name.
    pub user: Option<String>,
    /// The class of a JDBC driver.
    pub driver: Option<String>,
    /// The files or folders of a JDBC driver.
    pub jars: Vec<String>,
    /// Settings that the URL cannot express.
    pub options: BTreeMap<String, String>,
}

/// A stored connection.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Connection {
    /// The address and the user.
    pub endpoint: Endpoint,
    /// The secret that holds the password, as the connection's namespace names it.
    pub secret: Option<Name>,
    /// The connection's own credentials.
    pub sealed: Option<Sealed>,
}

impl Connection {
    /// Returns the size in bytes.
    pub(crate) fn bytes(&self) -> usize {
        let Endpoint { url, user, driver, jars, options } = &self.endpoint;
        let texts = [url].into_iter().chain(user).chain(driver).chain(jars);
        let texts: usize =
            texts.chain(options.keys()).chain(options.values()).map(String::len).sum();
        texts + self.sealed.as_ref().map_or(0, |sealed| sealed.body.len())
    }
}

/// Marks a task that cannot run without named connections. A `sql` task has no mark, because its
/// `connection` may be a variable that only the worker knows.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct ConnectionUse {
    /// The connections to pass as environment variables, by prefix. A name may be a template.
    pub variables: BTreeMap<String, String>,
    /// Whether the server wrote the task to test a connection. No workflow file can set this.
    pub is_test: bool,
}

/// A connection as it was when an attempt was assigned. A take-over must ask the server that the
/// attempt used, even if the name now means another one.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct PinnedConnection {
    /// The stored name.
    pub name: Name,
    /// The stored value.
    pub connection: Connection,
    /// The stored name and the value of [`Connection::secret`].
    pub secret: Option<(Name, Sealed)>,
}

/// The connections of an attempt.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct AttemptConnections {
    /// The connections, by the name that the task uses. Any other name is a variable.
    pub pinned: BTreeMap<String, PinnedConnection>,
    /// [`ConnectionUse::variables`], with the templates evaluated.
    pub variables: BTreeMap<String, String>,
}

impl AttemptConnections {
    /// Returns the size of the pinned values in bytes.
    pub(crate) fn bytes(&self) -> usize {
        let of_secret = |(_, sealed): &(Name, Sealed)| sealed.body.len();
        let pinned = self.pinned.values();
        pinned.map(|it| it.connection.bytes() + it.secret.as_ref().map_or(0, of_secret)).sum()
    }
}
