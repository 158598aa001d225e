//! Sign-in through LDAP: finds the user's entry, binds as it, and lists its groups.

mod config;

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use ldap3::{
    Ldap, LdapConnAsync, LdapConnSettings, LdapError, LdapResult, Scope, SearchEntry, SearchResult,
};
use quorate_api::{Directory, ProviderError};
use quorate_model::{Grant, Identity, is_valid_claim};
use quorate_runtime::http::TlsOptions;
use tokio::sync::Semaphore;
use tokio::time::timeout;
use tokio_util::task::AbortOnDropHandle;

use crate::group_mapping::listed;
use config::LdapConfig;

/// How long a server may take to connect, and then to answer all requests of a sign-in.
const CONNECT_TIME_MAX: Duration = Duration::from_secs(3);
const ANSWER_TIME_MAX: Duration = Duration::from_secs(10);

/// Maximum concurrent sign-ins per node.
const SIGN_INS_MAX: usize = 32;

/// Maximum length of a password, in bytes.
const PASSWORD_BYTES_MAX: usize = 1_024;

/// The result codes `busy` and `unavailable` (RFC 4511), after which another server may succeed.
const TRANSIENT: [u32; 2] = [51, 52];

/// A person who gave the right password.
struct Person {
    name: String,
    groups: BTreeSet<String>,
}

/// A configured directory.
#[derive(Debug)]
pub struct LdapDirectory {
    config: LdapConfig,
    trust: TlsOptions,
    /// The position of the server to try first, so that a dead one does not delay every sign-in.
    preferred: AtomicUsize,
    sign_ins: Semaphore,
}

impl LdapDirectory {
    /// Reads the settings. A node starts even if no server is reachable.
    pub fn load(file: &Path) -> Result<Self, String> {
        let config = LdapConfig::read(file)?;
        let trust = TlsOptions::with_ca(config.ca_cert.clone());
        trust.config().map_err(|error| format!("ca_cert: {}", error.message()))?;
        Ok(Self {
            config,
            trust,
            preferred: AtomicUsize::new(0),
            sign_ins: Semaphore::new(SIGN_INS_MAX),
        })
    }

    /// Explains a failed sign-in with a domain, if this directory's account names have none.
    fn explain(&self, user: &str) -> Result<(), ProviderError> {
        let attribute = &self.config.username_attribute;
        let has_bare_names =
            ["sAMAccountName", "uid"].iter().any(|it| attribute.eq_ignore_ascii_case(it));
        let bare = user.rsplit_once('\\').map(|it| it.1).or_else(|| Some(user.split_once('@')?.0));
        bare.filter(|_| has_bare_names).map_or(Ok(()), |bare| {
            Err(ProviderError::Invalid(format!(
                "wrong user name or password; type the account name without its domain, as {bare:?}"
            )))
        })
    }

    /// Tries each server until one gives an answer.
    async fn ask(&self, user: &str, password: &str) -> Result<Option<Person>, String> {
        let _turn = self.sign_ins.try_acquire().map_err(|_| "too many sign-ins in progress")?;
        let (urls, mut failures) = (&self.config.urls, BTreeSet::new());
        let first = self.preferred.load(Ordering::Relaxed);
        for (at, url) in urls.iter().enumerate().cycle().skip(first).take(urls.len()) {
            match self.ask_server(url, user, password).await {
                Ok(found) => return Ok(found),
                Err(why) => {
                    tracing::warn!(%url, %why, "cannot use an LDAP server");
                    self.preferred.store(at + 1, Ordering::Relaxed);
                    failures.insert(why);
                }
            }
        }
        Err(Vec::from_iter(failures).join("; "))
    }

    async fn ask_server(
        &self,
        url: &str,
        user: &str,
        password: &str,
    ) -> Result<Option<Person>, String> {
        // Read for each sign-in, so that a new CA needs no restart.
        let tls = self.trust.config().map_err(|error| format!("ca_cert: {}", error.message()))?;
        let settings = LdapConnSettings::new()
            .set_conn_timeout(CONNECT_TIME_MAX)
            .set_starttls(self.config.starttls)
            .set_config(Arc::new(tls));
        let opened = Box::pin(LdapConnAsync::with_settings(settings, url)).await;
        let (connection, mut ldap) =
            opened.map_err(failed("the connection", "urls and ca_cert"))?;
        let _driver = AbortOnDropHandle::new(tokio::spawn(connection.drive()));
        let exchange = Box::pin(async {
            let found = self.authenticate(&mut ldap, user, password).await;
            drop(ldap.unbind().await);
            found
        });
        let answer = timeout(ANSWER_TIME_MAX, exchange).await;
        answer.map_err(|_| format!("no answer within {} s", ANSWER_TIME_MAX.as_secs()))?
    }

    async fn authenticate(
        &self,
        ldap: &mut Ldap,
        user: &str,
        password: &str,
    ) -> Result<Option<Person>, String> {
        let config = &self.config;
        self.bind_account(ldap).await?;
        let filter = config.user_search(user);
        let found = search(ldap, &config.user_base, &filter, &config.username_attribute).await;
        let mut found =
            found.map_err(failed("the search for the user", "user_base and bind_dn"))?;
        if found.len() > 1 {
            return Err(
                "several entries have this name (narrow user_base or user_filter)".to_owned()
            );
        }
        let Some(SearchEntry { dn, attrs, .. }) = found.pop() else { return Ok(None) };
        // A server also ignores extra spaces and the width of letters.
        let is_typed = |name: &String| name.to_lowercase() == user.to_lowercase();
        let Some(name) = attrs.into_values().flatten().find(is_typed) else { return Ok(None) };

        let bound = ldap.simple_bind(&dn, password).await.and_then(LdapResult::success);
        if let Err(LdapError::LdapResult { result }) = &bound
            && !TRANSIENT.contains(&result.rc)
        {
            tracing::info!(?dn, %result, "the directory refused a sign-in");
            return Ok(None);
        }
        bound.map_err(failed("the password check", "urls"))?;

        self.bind_account(ldap).await?;
        let filter = config.group_search(&dn, &name);
        let found = search(ldap, &config.group_base, &filter, &config.group_attribute).await;
        let found = found.map_err(failed("the search for groups", "group_base"))?.into_iter();
        let groups = if config.group_attribute.eq_ignore_ascii_case("dn") {
            found.map(|group| group.dn).collect()
        } else {
            found.flat_map(|group| group.attrs.into_values().flatten()).collect()
        };
        Ok(Some(Person { name, groups }))
    }

    async fn bind_account(&self, ldap: &mut Ldap) -> Result<(), String> {
        let Some((dn, password)) = self.config.account() else { return Ok(()) };
        let bound = ldap.simple_bind(dn, password).await.and_then(LdapResult::success);
        bound.map(drop).map_err(failed("the search account", "bind_dn and bind_password"))
    }
}

#[async_trait]
impl Directory for LdapDirectory {
    async fn verify(
        &self,
        user: &str,
        password: &str,
        members: &BTreeSet<String>,
    ) -> Result<Option<(String, Grant)>, ProviderError> {
        // Many servers answer an empty password with success (RFC 4513, section 5.1.2), and a server
        // written in C may end a password at a zero byte.
        let is_password =
            (1..=PASSWORD_BYTES_MAX).contains(&password.len()) && !password.contains('\0');
        if !is_password || !is_valid_claim(user) {
            return Ok(None);
        }
        let unavailable =
            |why| ProviderError::Unavailable(format!("cannot use the LDAP directory: {why}"));
        let found = self.ask(user, password).await.map_err(unavailable)?;
        let Some(Person { name, groups }) = found else { return self.explain(user).map(|()| None) };
        let shown = listed(groups.iter().map(String::as_str));
        let Some(grant) = self.config.groups.grant(&Identity::Ldap(name.clone()), groups, members)
        else {
            return Err(ProviderError::Denied(format!(
                "{name:?} is in no group that has access to this cluster: the directory lists \
                 {shown}; ask an admin to add a group to a namespace or to the --ldap file"
            )));
        };
        Ok(Some((name, grant)))
    }
}

/// Returns the matching entries with one attribute. Referrals are not followed, and a result that
/// the server cut short is an error.
async fn search(
    ldap: &mut Ldap,
    base: &str,
    filter: &str,
    attribute: &str,
) -> Result<Vec<SearchEntry>, LdapError> {
    let found = ldap.search(base, Scope::Subtree, filter, [attribute]).await;
    let (entries, _) = found.and_then(SearchResult::success)?;
    Ok(entries.into_iter().map(SearchEntry::construct).collect())
}

fn failed(step: &'static str, keys: &'static str) -> impl Fn(LdapError) -> String {
    move |error| {
        let why = ProviderError::describe("", &error.to_string());
        format!("{step} failed: {why} (check {keys} in the --ldap file)")
    }
}
