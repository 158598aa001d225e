//! Turns the claims of a user into a name and permissions, or explains what the provider sent.

use std::collections::BTreeSet;

use quorate_api::ProviderError;
use quorate_model::Grant;
use serde_json::Value;

use super::config::OidcConfig;
use super::id_token::Claims;
use super::unavailable;
use crate::group_mapping::listed;

/// Whether the user info endpoint has nothing to add to these claims.
pub(super) fn is_complete(config: &OidcConfig, claims: &Claims) -> bool {
    let mut names = config.groups_claim.names().iter().chain([&config.username_claim]);
    names.all(|name| claim(claims, name).is_some())
}

/// Returns the name and the permissions of the user with these claims.
pub(super) fn identify(
    config: &OidcConfig,
    claims: &Claims,
    members: &BTreeSet<String>,
) -> Result<(String, Grant), ProviderError> {
    let (username_claim, sources) = (&config.username_claim, config.groups_claim.names());
    let Some(name) = claim(claims, username_claim).and_then(Value::as_str) else {
        return Err(unavailable(&format!(
            "it sent no claim {username_claim:?}, only {}; check username_claim in the --oidc file",
            listed(claims.keys().map(String::as_str))
        )));
    };
    let trusts_email = sources.iter().chain([username_claim]).any(|it| it == "email");
    let verified = claims.get("email_verified").filter(|_| trusts_email);
    if verified.is_some_and(|verified| *verified != true && *verified != "true") {
        let reason = format!("the provider has not verified the email address of {name:?}");
        return Err(ProviderError::Denied(reason));
    }
    let groups = sources.iter().flat_map(|source| groups(claims, source));
    let groups = groups.map(str::to_owned).collect();
    let grant = config.groups.grant(&quorate_model::Identity::Oidc(name.to_owned()), groups, members).ok_or_else(|| {
        let received: Vec<String> = sources.iter().map(|it| describe(claims, it)).collect();
        ProviderError::Denied(format!(
            "{name:?} is in no group that has access to this cluster: {}; ask an admin to check \
             groups and groups_claim in the --oidc file",
            received.join("; ")
        ))
    })?;
    Ok((name.to_owned(), grant))
}

fn groups<'a>(claims: &'a Claims, source: &str) -> BTreeSet<&'a str> {
    let values = claim(claims, source).map_or(&[][..], |groups| {
        groups.as_array().map_or_else(|| std::slice::from_ref(groups), Vec::as_slice)
    });
    values.iter().filter_map(Value::as_str).collect()
}

/// Describes a claim for a user without access, who must not learn the configured groups.
fn describe(claims: &Claims, source: &str) -> String {
    if claim(claims, source).is_some() {
        format!("the claim {source:?} lists {}", listed(groups(claims, source).into_iter()))
    } else if claims.get("_claim_names").is_some_and(|names| names.get(source).is_some()) {
        format!(
            "the provider sent a link instead of the claim {source:?}, as Entra ID does above 200 \
             groups, so use app roles or send fewer groups"
        )
    } else {
        let others = listed(claims.keys().map(String::as_str));
        format!("the provider sent no claim {source:?}, only {others}")
    }
}

/// Finds a claim by its full name, which may contain dots, or else by a path such as `a.b`.
fn claim<'a>(claims: &'a Claims, name: &str) -> Option<&'a Value> {
    claims.get(name).or_else(|| {
        let (first, rest) = name.split_once('.')?;
        rest.split('.').try_fold(claims.get(first)?, |value, key| value.get(key))
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn identified(settings: &str, claims: &Value) -> Result<String, ProviderError> {
        let base = "issuer = 'https://i'\nclient_id = 'c'\nconsole_url = 'https://q'\n\
                    groups.ops = { role = 'operator' }";
        let config = toml::from_str(&format!("{base}\n{settings}")).unwrap();
        identify(&config, claims.as_object().unwrap(), &BTreeSet::new()).map(|(name, _)| name)
    }

    #[test]
    fn groups_may_be_a_list_a_string_or_nested() {
        for (settings, claims) in [
            ("", json!({"email": "a@b", "groups": ["x", "ops"]})),
            ("", json!({"email": "a@b", "groups": "ops", "email_verified": "true"})),
            ("groups_claim = 'realm.roles'", json!({"email": "a@b", "realm": {"roles": ["ops"]}})),
            ("groups_claim = 'https://x.y/g'", json!({"email": "a@b", "https://x.y/g": ["ops"]})),
            ("username_claim = 'sub'", json!({"sub": "a@b", "groups": ["ops"]})),
        ] {
            assert_eq!(identified(settings, &claims), Ok("a@b".to_owned()), "{claims}");
        }
    }

    #[test]
    fn unverified_address_and_unmapped_groups_are_denied() {
        for claims in [
            json!({"email": "a@b", "groups": ["ops"], "email_verified": false}),
            json!({"email": "a@b", "groups": ["ops"], "email_verified": "false"}),
            json!({"email": "a@b", "groups": ["Ops"]}),
            json!({"email": "a@b"}),
        ] {
            assert!(matches!(identified("", &claims), Err(ProviderError::Denied(_))), "{claims}");
        }
    }

    #[test]
    fn unverified_address_is_no_group() {
        let settings = "username_claim = 'sub'\ngroups_claim = 'email'";
        for is_verified in [true, false] {
            let claims = json!({"sub": "1", "email": "ops", "email_verified": is_verified});
            assert_eq!(identified(settings, &claims).is_ok(), is_verified);
        }
    }

    #[test]
    fn denial_shows_what_the_provider_sent() {
        let many: Vec<String> = (100..300).map(|at| format!("g{at}")).collect();
        for (key, value, expected) in [
            ("groups", json!(["/a", "b\n"]), r#"lists "/a", "b\n";"#),
            ("groups", json!([]), "lists no names;"),
            ("groups", json!(many), r#""g129" and 170 more;"#),
            ("_claim_names", json!({"groups": "src1"}), "above 200 groups"),
            ("hd", json!("b"), r#"no claim "groups", only "email", "hd";"#),
        ] {
            let error =
                identified("", &json!({"email": "a@b", key: value})).unwrap_err().to_string();
            assert!(error.contains(expected) && !error.contains("ops"), "{error}");
        }
    }

    #[test]
    fn recipes_of_the_manual_give_their_roles() {
        let page = std::fs::read_to_string("../../docs/secure/providers.md").unwrap();
        let role = |heading: &str, claims: &Value| {
            let block = page.split_once(heading).unwrap().1.split("```").nth(1).unwrap();
            let config = toml::from_str(block.strip_prefix("toml").unwrap()).unwrap();
            let found = identify(&config, claims.as_object().unwrap(), &BTreeSet::new());
            found.map_or_else(|_| "none".to_owned(), |(_, grant)| grant.role.to_string())
        };
        for (heading, claims, expected) in [
            ("## Keycloak", json!({"email": "a@b", "groups": ["/data/sales"]}), "author"),
            ("## Keycloak", json!({"email": "a@b", "groups": ["/guests/platform"]}), "none"),
            ("## Microsoft", json!({"oid": "1", "roles": ["quorate-admin"]}), "admin"),
            ("## Google", json!({"email": "ann@example.com", "hd": "example.com"}), "admin"),
            ("## Google", json!({"email": "bob@example.com", "hd": "example.com"}), "viewer"),
            ("## Google", json!({"email": "bob@example.com"}), "none"),
        ] {
            assert_eq!(role(heading, &claims), expected, "{claims}");
        }
    }
}
