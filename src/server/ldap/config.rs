//! The file of `quorate server --ldap`.

use std::path::Path;

use ldap3::{ldap_escape, parse_filter};
use quorate_api::request::Password;
use quorate_runtime::text_file;
use serde::Deserialize;
use url::Url;

use crate::group_mapping::GroupMapping;
use crate::keyring::read_keys;
use crate::provider_file;

/// Maximum number of servers.
const URLS_MAX: usize = 8;

/// The settings for a directory. `docs/secure/ldap.md` describes the keys.
#[derive(Debug, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct LdapConfig {
    pub(super) urls: Vec<String>,
    pub(super) starttls: bool,
    pub(super) ca_cert: Option<String>,
    bind_dn: String,
    bind_password: Option<Password>,
    pub(super) user_base: String,
    user_filter: String,
    pub(super) username_attribute: String,
    pub(super) group_base: String,
    group_filter: String,
    pub(super) group_attribute: String,
    pub(super) groups: GroupMapping,
}

impl Default for LdapConfig {
    fn default() -> Self {
        Self {
            urls: Vec::new(),
            starttls: true,
            ca_cert: None,
            bind_dn: String::new(),
            bind_password: None,
            user_base: String::new(),
            user_filter: "(objectClass=*)".to_owned(),
            username_attribute: "uid".to_owned(),
            group_base: String::new(),
            group_filter: "(|(member={dn})(uniqueMember={dn})(memberUid={user}))".to_owned(),
            group_attribute: "cn".to_owned(),
            groups: GroupMapping::default(),
        }
    }
}

impl LdapConfig {
    /// Reads and checks the file. If it has a password, it must be as private as a key file.
    pub(super) fn read(file: &Path) -> Result<Self, String> {
        let text = text_file::read(file).map_err(|error| error.to_string())?;
        let config: Self = provider_file::parse(&text)?;
        if config.bind_password.is_some() {
            read_keys(file).map_err(|error| error.to_string())?;
        }
        config.check().map(|()| config)
    }

    /// Checks the settings without contacting a server. An error starts with the invalid key.
    fn check(&self) -> Result<(), String> {
        if !(1..=URLS_MAX).contains(&self.urls.len()) {
            return Err(format!(
                "urls must list 1 to {URLS_MAX} servers, such as [\"ldaps://HOST\"]"
            ));
        }
        self.urls.iter().try_for_each(|url| self.check_url(url))?;
        if self.bind_dn.is_empty() == self.account().is_some() {
            return Err("bind_dn and bind_password must both be set, or neither".to_owned());
        }
        for (key, base) in [("user_base", &self.user_base), ("group_base", &self.group_base)] {
            if !base.contains('=') {
                return Err(format!("{key} must be a DN, such as \"ou=staff,dc=example,dc=com\""));
            }
        }
        for (key, name) in [
            ("username_attribute", &self.username_attribute),
            ("group_attribute", &self.group_attribute),
        ] {
            if name.is_empty() || !name.chars().all(|c| c.is_ascii_alphanumeric() || c == '-') {
                return Err(format!("{key} must be the name of one attribute"));
            }
        }
        let has_placeholder =
            ["{user}", "{0}", "%s"].iter().any(|it| self.user_filter.contains(it));
        if has_placeholder || parse_filter(self.user_search("a")).is_err() {
            return Err("user_filter must be a filter without the user's name, such as \
                        \"(objectClass=person)\""
                .to_owned());
        }
        // A filter that ignores the user would put everybody in every group.
        let groups = self.group_search("cn=a", "a");
        if groups == self.group_filter || parse_filter(groups).is_err() {
            return Err("group_filter must be a filter with {dn} or {user}".to_owned());
        }
        self.groups.check()
    }

    fn check_url(&self, text: &str) -> Result<(), &'static str> {
        let is_server = |url: &Url| {
            ["ldap", "ldaps"].contains(&url.scheme())
                && url.host_str().is_some_and(|host| !host.is_empty())
                && url.path().len() <= 1
                && !text.contains(['@', '?'])
        };
        let url = Url::parse(text).ok().filter(is_server);
        let url = url.ok_or("urls must look like ldaps://HOST[:PORT] or ldap://HOST[:PORT]")?;
        if url.scheme() == "ldap" && !self.starttls && !provider_file::is_loopback(&url) {
            return Err(
                "starttls = false would send passwords unencrypted; remove it, or use ldaps://",
            );
        }
        Ok(())
    }

    /// Returns the DN and the password of the account that searches.
    pub(super) fn account(&self) -> Option<(&str, &str)> {
        let password = self.bind_password.as_ref().filter(|password| !password.0.is_empty())?;
        Some((&self.bind_dn, &password.0))
    }

    /// Returns the filter that finds a user.
    pub(super) fn user_search(&self, user: &str) -> String {
        format!("(&{}({}={}))", self.user_filter, self.username_attribute, ldap_escape(user))
    }

    /// Returns the filter that finds a user's groups. A placeholder inside a value stays text.
    pub(super) fn group_search(&self, dn: &str, user: &str) -> String {
        let parts = self.group_filter.split("{dn}");
        let parts: Vec<_> = parts.map(|part| part.replace("{user}", &ldap_escape(user))).collect();
        parts.join(&*ldap_escape(dn))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_settings_name_their_key() {
        let valid = "urls = ['ldap://dir.example']\nuser_base = 'o=u'\ngroup_base = 'o=g'\n\
                     groups.a = { role = 'admin' }\n#";
        for (from, to, key) in [
            ("ldap:", "https:", "urls"),
            ("//dir", "//a:b@dir", "urls"),
            ("//dir.example", "///", "urls"),
            ("'ldap://dir.example'", "", "urls"),
            ("o=g", "", "group_base"),
            ("#", "starttls = false", "starttls"),
            ("#", "bind_dn = 'cn=a'\nbind_password = ''", "bind_dn"),
            ("#", "username_attribute = 'a)(b'", "username_attribute"),
            ("#", "user_filter = '(uid=%s)'", "user_filter"),
            ("#", "user_filter = '(a=b'", "user_filter"),
            ("#", "group_filter = '(objectClass=group)'", "group_filter"),
        ] {
            let config: LdapConfig = toml::from_str(&valid.replace(from, to)).unwrap();
            let error = config.check().unwrap_err();
            assert!(error.starts_with(key), "{error}");
        }
    }

    #[test]
    fn files_of_the_manual_are_valid() {
        let page = std::fs::read_to_string("../../docs/secure/ldap.md").unwrap();
        let blocks = page.split("```").filter_map(|block| block.strip_prefix("toml"));
        let checked = blocks.map(|block| provider_file::parse::<LdapConfig>(block)?.check());
        assert_eq!(checked.collect::<Vec<_>>(), [Ok(()), Ok(())]);
    }
}
