//! The file of `quorate server --oidc`.

use std::path::Path;

use quorate_api::request::Password;
use quorate_runtime::http::address;
use quorate_runtime::text_file;
use serde::Deserialize;
use url::Url;

use crate::group_mapping::GroupMapping;
use crate::keyring::read_keys;
use crate::provider_file;

/// The settings for an OpenID Connect provider.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct OidcConfig {
    /// The provider's issuer URL, exactly as it appears in ID tokens.
    pub(super) issuer: String,
    /// The client ID that is registered at the provider.
    pub(super) client_id: String,
    /// The client secret. A public client has none.
    pub(super) client_secret: Option<Password>,
    /// The URL at which browsers reach the console, if it is not the external URL.
    pub(super) console_url: Option<String>,
    /// A PEM file with the CA of the provider, to trust instead of the system's.
    pub(super) ca_cert: Option<String>,
    /// The scopes to request besides `openid`.
    pub(super) scopes: Option<Vec<String>>,
    /// The claim with the user's name.
    #[serde(default = "email")]
    pub(super) username_claim: String,
    /// The claims with the user's groups. Dots select a nested claim.
    #[serde(default = "groups")]
    pub(super) groups_claim: ClaimNames,
    /// The permissions of each group.
    #[serde(default)]
    pub(super) groups: GroupMapping,
}

fn email() -> String {
    "email".to_owned()
}

fn groups() -> ClaimNames {
    ClaimNames::One("groups".to_owned())
}

/// Maximum number of names in `groups_claim`.
const GROUP_CLAIMS_MAX: usize = 8;

/// The value of `groups_claim`.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(untagged, expecting = "expected the name of a claim, or a list of names")]
pub(super) enum ClaimNames {
    One(String),
    Several(Vec<String>),
}

impl ClaimNames {
    pub(super) fn names(&self) -> &[String] {
        match self {
            Self::One(name) => std::slice::from_ref(name),
            Self::Several(names) => names,
        }
    }
}

impl OidcConfig {
    /// Reads and checks the file. If it has a secret, it must be as private as a key file.
    pub(super) fn read(file: &Path) -> Result<Self, String> {
        let config: Self =
            provider_file::parse(&text_file::read(file).map_err(|error| error.to_string())?)?;
        if config.client_secret.is_some() {
            read_keys(file).map_err(|error| error.to_string())?;
        }
        config.check().map(|()| config)
    }

    /// Checks the settings without contacting the provider. An error starts with the invalid key.
    fn check(&self) -> Result<(), String> {
        secure_url(&self.issuer).map_err(|why| format!("issuer {why}"))?;
        let console = self.console_url.as_deref().map(secure_url).transpose();
        let console = console.map_err(|why| format!("console_url {why}"))?;
        if console.is_some_and(|url| url.path() != "/" || url.query().is_some()) {
            return Err(
                "console_url must not have a path or query; for a path, remove it and pass \
                        --external-url"
                    .to_owned(),
            );
        }
        if !(1..=GROUP_CLAIMS_MAX).contains(&self.groups_claim.names().len()) {
            return Err(format!("groups_claim must name 1 to {GROUP_CLAIMS_MAX} claims"));
        }
        self.groups.check()
    }

    /// Returns the URL at which browsers reach the console, without a trailing slash.
    pub(super) fn console(&self, external: Option<&str>) -> Result<String, String> {
        let own = self.console_url.as_deref().map(secure_url).transpose()?;
        let external =
            external.map(|url| secure_url(url).map_err(|why| format!("--external-url {why}")));
        let url = match (own, external) {
            (Some(own), Some(Ok(url))) if own.origin() == url.origin() => url,
            (Some(own), _) => own,
            (None, Some(url)) => url?,
            (None, None) => return Err("set console_url, or pass --external-url".to_owned()),
        };
        Ok(url.as_str().trim_end_matches('/').to_owned())
    }
}

/// Parses a URL that carries credentials. Only loopback may be unencrypted.
pub(super) fn secure_url(text: &str) -> Result<Url, String> {
    let is_secure = |url: &Url| url.scheme() == "https" || provider_file::is_loopback(url);
    let url = address(text).ok().filter(is_secure);
    url.ok_or_else(|| "must be an https:// URL without a password, or http:// on loopback".into())
}

#[cfg(test)]
mod tests {
    use quorate_model::{GROUPS_MAX, Grant, WorkflowPattern};

    use super::*;

    const CONFIG: &str = r#"
        issuer = "https://id.example"
        client_id = "quorate"
        console_url = "https://quorate.example"
        groups.root = { role = "admin" }
        groups.staff = { role = "viewer" }
        groups.sales = { role = "author", readable = ["sales-*"] }
        groups.hr = { role = "author", workflows = ["hr-pay"], readable = ["hr-*"] }
        groups.oncall = { role = "operator" }
    "#;

    fn grant(groups: &[&str]) -> Option<Grant> {
        let config: OidcConfig = toml::from_str(CONFIG).unwrap();
        let groups = groups.iter().map(|&group| group.to_owned()).collect();
        config.groups.grant(
            &quorate_model::Identity::Oidc("a".to_owned()),
            groups,
            &["group:team".to_owned()].into(),
        )
    }

    #[test]
    fn weaker_group_never_widens_a_stronger_role() {
        let shown = |groups: &[&str]| {
            let Grant { role, workflows, readable, .. } = grant(groups).unwrap();
            let list = |all: Vec<WorkflowPattern>| all.into_iter().map(String::from).collect();
            let (workflows, readable): (Vec<_>, Vec<_>) = (list(workflows), list(readable));
            format!("{role} [{}] [{}]", workflows.join(" "), readable.join(" "))
        };
        assert_eq!(shown(&["sales", "other"]), "author [sales-*] [sales-*]");
        assert_eq!(shown(&["sales", "staff", "oncall"]), "author [sales-*] [default::*]");
        assert_eq!(shown(&["sales", "hr"]), "author [hr-pay sales-*] [hr-* hr-pay sales-*]");
        assert_eq!(shown(&["sales", "root"]), "admin [] []");
        assert_eq!((grant(&["other"]), grant(&[])), (None, None));
    }

    #[test]
    fn mapped_groups_are_kept_before_others() {
        let many: Vec<String> = (0..2 * GROUPS_MAX).map(|at| format!("a{at}")).collect();
        let groups: Vec<&str> = many.iter().map(String::as_str).chain(["staff", "\n"]).collect();
        let grant = grant(&groups).unwrap();
        assert_eq!((grant.groups[0].as_str(), grant.check()), ("staff", Ok(())));
    }

    #[test]
    fn group_of_a_namespace_is_kept_and_gives_no_role_in_default() {
        let many: Vec<String> = (0..2 * GROUPS_MAX).map(|at| format!("a{at}")).collect();
        let groups: Vec<&str> = many.iter().map(String::as_str).chain(["team"]).collect();
        let grant = grant(&groups).unwrap();
        assert_eq!((grant.groups[0].as_str(), grant.default_role()), ("team", None));
    }

    #[test]
    fn syntax_error_does_not_quote_the_secret() {
        for value in ["hunter77", "77", "'hunter77"] {
            let error = provider_file::parse::<OidcConfig>(&format!("\nclient_secret = {value}"))
                .unwrap_err();
            assert!(error.starts_with("line 2: ") && !error.contains("77"), "{error}");
        }
    }

    #[test]
    fn console_url_defaults_to_the_external_url() {
        let own: OidcConfig = toml::from_str(CONFIG).unwrap();
        let unset = OidcConfig { console_url: None, ..own.clone() };
        assert_eq!(unset.console(Some("https://a/q/")).unwrap(), "https://a/q");
        assert_eq!(own.console(Some("https://a/q")).unwrap(), "https://quorate.example");
        let same_host = "https://quorate.example/q";
        assert_eq!(own.console(Some(same_host)).unwrap(), same_host);
        for external in [None, Some("http://a/q")] {
            assert!(unset.console(external).unwrap_err().contains("--external-url"));
        }
    }

    #[test]
    fn invalid_settings_name_their_key() {
        let check = |from, to| toml::from_str::<OidcConfig>(&CONFIG.replace(from, to)).unwrap();
        assert_eq!(check("https://id.example", "http://127.0.0.1:9").check(), Ok(()));
        for (from, to, key) in [
            ("https://id", "http://id", "issuer"),
            ("https://quorate", "http://quorate", "console_url"),
            ("quorate.example", "quorate.example/console", "console_url"),
            ("\"admin\"", "\"admin\", readable = [\"a\"]", "groups.\"root\""),
            ("groups.", "# ", "groups"),
            ("client_id", "groups_claim = []\nclient_id", "groups_claim"),
        ] {
            let error = check(from, to).check().unwrap_err();
            assert!(error.starts_with(key), "{error}");
        }
    }
}
