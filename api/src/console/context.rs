//! The context of a page request: the user, the cluster status, the query and the navigation.

use std::fmt::Display;
use std::sync::Arc;

use axum::extract::FromRequestParts;
use axum::http::header;
use axum::http::request::Parts;
use axum::response::Response;
use quorate_model::{Name, Namespace, Role, UnixMs};
use quorate_wire::encoding::percent_encode;
use quorate_wire::page::Page;
use quorate_wire::time::{Time, now};
use quorate_wire::view::{CallerView, ClusterView, MemberView};
use serde::de::DeserializeOwned;
use uuid::Uuid;

use super::Console;
use super::api::PageError;
use super::clock::Clock;
use super::form::{Form, Refusal, back_to};
use super::selection;
use crate::server::caller::Caller;
use crate::server::middleware::csrf::cookie;

/// A navigation entry.
#[derive(Clone, Copy, Debug)]
pub(crate) struct NavItem {
    pub(crate) path: &'static str,
    pub(crate) name: &'static str,
    /// A symbol of `symbols.html`.
    pub(crate) icon: &'static str,
    /// The keyboard shortcut, pressed after `g`.
    pub(crate) key: char,
    /// The minimum role. The entry is hidden from other users.
    pub(crate) role: Role,
}

const fn place(path: &'static str, name: &'static str, icon: &'static str, key: char) -> NavItem {
    NavItem { path, name, icon, key, role: Role::Viewer }
}

const fn admin_place(
    path: &'static str,
    name: &'static str,
    icon: &'static str,
    key: char,
) -> NavItem {
    NavItem { path, name, icon, key, role: Role::Admin }
}

/// The navigation, in two groups: daily work, and the rest, which is folded.
const PLACES: [&[NavItem]; 2] = [
    &[
        place("/", "Home", "home", 'h'),
        place("/runs", "Runs", "runs", 'r'),
        place("/workflows", "Workflows", "workflows", 'w'),
        place("/assets", "Assets", "assets", 't'),
        place("/dependencies", "Dependencies", "dependencies", 'm'),
        place("/schedules", "Schedules", "schedules", 's'),
        place("/backfills", "Backfills", "rewind", 'b'),
        place("/deploys", "Deploys", "deploys", 'y'),
        place("/approvals", "Approvals", "approvals", 'a'),
    ],
    &[
        place("/workers", "Workers", "workers", 'k'),
        place("/pools", "Queue and pools", "pools", 'p'),
        place("/connections", "Connections", "connections", 'o'),
        place("/settings", "Settings", "settings", 'v'),
        place("/channels", "Alerts", "channels", 'l'),
        place("/namespaces", "Namespaces", "namespaces", 'n'),
        place("/cluster", "Cluster", "cluster", 'c'),
        place("/docs", "API docs", "api", 'd'),
        admin_place("/users", "Users", "users", 'e'),
        admin_place("/tokens", "Tokens", "tokens", 't'),
        admin_place("/audit", "Audit", "audit", 'u'),
    ],
];

/// Cookie lifetime in seconds: one year.
const COOKIE_MAX_AGE: u64 = 365 * 24 * 3_600;

/// The context of a page request.
#[derive(Clone, Debug)]
pub(crate) struct PageContext {
    /// The console, with an API client that acts as this user.
    pub(crate) console: Console,
    /// The user's identity and permissions.
    pub(crate) me: CallerView,
    /// The same user, for the API's own checks of what to offer.
    pub(crate) caller: Arc<Caller>,
    /// The form that the user has just sent in vain.
    pub(crate) refusal: Option<Arc<Refusal>>,
    /// A random value for the page's forms.
    pub(crate) nonce: String,
    /// The namespace of the page.
    pub(crate) namespace: Namespace,
    /// Whether the page shows all of the user's namespaces. `namespace` is then `default`.
    pub(crate) is_spanning: bool,
    /// The user's role in that namespace.
    pub(crate) role: Role,
    /// This node's view of the cluster.
    pub(crate) cluster: ClusterView,
    /// The current time on this node, with the user's time settings.
    pub(crate) now: Clock,
    /// `light` or `dark`. `None` follows the system preference.
    pub(crate) theme: Option<&'static str>,
    /// The name of the signed-in user or token. Without sign-in, the name last entered in a form.
    pub(crate) by: String,
    /// The scheme of links to other nodes.
    pub(crate) scheme: &'static str,
    pub(crate) path: String,
    pairs: Vec<(String, String)>,
}

impl FromRequestParts<Console> for PageContext {
    type Rejection = PageError;

    async fn from_request_parts(parts: &mut Parts, console: &Console) -> Result<Self, PageError> {
        selection::requested(parts)?;
        Self::of(console, parts).await
    }
}

impl PageContext {
    pub(crate) async fn of(console: &Console, parts: &Parts) -> Result<Self, PageError> {
        let Parts { headers, uri, .. } = parts;
        let theme = cookie(headers, "theme");
        let query = uri.query().unwrap_or_default();
        let pairs: Vec<(String, String)> =
            form_urlencoded::parse(query.as_bytes()).into_owned().collect();
        let tz = pairs.iter().find(|pair| pair.0 == "tz").map(|pair| pair.1.as_str());
        let clock = Clock::of(Time(now()), headers, tz);
        let api = console.api.on_behalf_of(parts);
        let (mut me, caller) = api.me().await?;
        if me.is_cluster_admin() {
            // The API's list would compute the usage of every namespace for every page.
            me.namespaces = console.app.with_state(|state| {
                state.namespaces().skip(1).map(|(name, _)| (name.clone(), Role::Admin)).collect()
            });
        }
        let selected = selection::select(&console.app, parts, &me);
        let namespace = selected.clone().unwrap_or_default();
        Ok(Self {
            cluster: api.get("/v1/cluster", &[]).await?,
            is_spanning: selected.is_none(),
            console: Console { api: api.within(selected), ..console.clone() },
            role: me.role_in(namespace.as_str()).unwrap_or_default(),
            namespace,
            now: clock,
            theme: ["light", "dark"].into_iter().find(|known| theme.as_deref() == Some(known)),
            by: cookie(headers, "by")
                .filter(|_| me.name.is_empty())
                .unwrap_or_else(|| me.name.clone()),
            me,
            caller,
            refusal: parts.extensions.get().cloned(),
            nonce: Uuid::now_v7().to_string(),
            scheme: console.app.nodes.scheme(&parts.extensions),
            path: uri.path().to_owned(),
            pairs,
        })
    }

    /// Performs a stale read. A page must not wait for a leader; it shows a warning if there is
    /// none.
    pub(crate) async fn get<T: DeserializeOwned>(
        &self,
        path: &str,
        query: &[(&str, &str)],
    ) -> Result<T, PageError> {
        let mut all = vec![("stale", "true")];
        all.extend_from_slice(query);
        self.console.api.get(path, &all).await
    }

    /// Reads the page of a list that the request's `page_token` selects.
    pub(crate) async fn get_page<T: DeserializeOwned>(
        &self,
        path: &str,
        query: &[(&str, &str)],
    ) -> Result<Page<T>, PageError> {
        let token = self.param("page_token");
        let next = (!token.is_empty()).then_some(("page_token", token));
        let query: Vec<_> = next.into_iter().chain(query.iter().copied()).collect();
        self.get(path, &query).await
    }

    /// Reads all pages of a list.
    pub(crate) async fn get_all<T: DeserializeOwned>(
        &self,
        path: &str,
    ) -> Result<Vec<T>, PageError> {
        let (mut all, mut token) = (Vec::new(), None::<String>);
        loop {
            let mut query = vec![("limit", "1000")];
            query.extend(token.as_deref().map(|token| ("page_token", token)));
            let page: Page<T> = self.get(path, &query).await?;
            all.extend(page.items);
            token = page.next_page_token;
            if token.is_none() {
                return Ok(all);
            }
        }
    }

    /// Returns a query parameter, or an empty string if it is missing.
    pub(crate) fn param(&self, name: &str) -> &str {
        let pair = self.pairs.iter().find(|pair| pair.0 == name);
        pair.map_or("", |pair| pair.1.as_str())
    }

    /// Returns the non-empty values of a query parameter.
    pub(crate) fn params(&self, name: &str) -> impl Iterator<Item = &str> {
        let pairs = self.pairs.iter().filter(move |pair| pair.0 == name && !pair.1.is_empty());
        pairs.map(|pair| pair.1.as_str())
    }

    /// Returns this page's URL with one query parameter replaced and pagination reset.
    pub(crate) fn with(&self, name: &str, value: &str) -> String {
        let kept = self.pairs.iter().filter(|(known, _)| known != name && known != "page_token");
        let mut query = form_urlencoded::Serializer::new(String::new());
        query.extend_pairs(kept.filter(|(_, value)| !value.is_empty()));
        if !value.is_empty() {
            query.append_pair(name, value);
        }
        match query.finish() {
            query if query.is_empty() => self.path.clone(),
            query => format!("{}?{query}", self.path),
        }
    }

    pub(crate) fn places() -> &'static [&'static [NavItem]] {
        &PLACES
    }

    /// Whether the user may open a place. Users belong to the cluster, not to a namespace.
    pub(crate) fn may_open(&self, place: &NavItem) -> bool {
        let others = self.me.namespaces.values().filter(|_| self.is_spanning);
        let fits = place.path == "/audit" && others.max() >= Some(&place.role);
        (fits || self.role >= place.role) && (place.path != "/users" || self.me.is_cluster_admin())
    }

    /// Returns the entries of the switcher: a name or `*`, a link, and whether it is selected.
    pub(crate) fn namespaces(&self) -> Vec<(&str, String, bool)> {
        let default = (!self.me.no_role).then_some("default");
        let mut names: Vec<_> =
            default.into_iter().chain(self.me.namespaces.keys().map(Namespace::as_str)).collect();
        if names.len() > 1 {
            names.insert(0, selection::ALL);
        }
        let current = if self.is_spanning { selection::ALL } else { self.namespace.as_str() };
        let place = PLACES.into_iter().flatten().find(|place| self.is_at(place));
        let entries = names.into_iter().map(|name| {
            let fits = |path: &&str| name != selection::ALL || selection::SPANNING.contains(path);
            let path = place.map(|place| place.path).filter(fits).unwrap_or("/");
            (name, format!("{path}?namespace={}", percent_encode(name)), name == current)
        });
        entries.collect()
    }

    /// Writes a stored name as the page's namespace does: without its own prefix.
    pub(crate) fn name(&self, stored: impl Display) -> String {
        let stored = stored.to_string();
        match stored.split_once("::") {
            _ if self.namespace.is_default() => stored,
            Some((owner, local)) if owner == self.namespace.as_str() => local.to_owned(),
            Some(_) => stored,
            None => format!("default::{stored}"),
        }
    }

    /// Whether the page belongs to one of these places.
    pub(crate) fn is_among(&self, places: &[NavItem]) -> bool {
        places.iter().any(|place| self.is_at(place))
    }

    pub(crate) fn is_at(&self, place: &NavItem) -> bool {
        let below = self.path.strip_prefix(place.path);
        below.is_some_and(|rest| rest.is_empty() || (place.path != "/" && rest.starts_with('/')))
    }

    /// Whether a change can be committed, as far as this node knows.
    pub(crate) fn can_change(&self) -> bool {
        self.cluster.quorate && self.cluster.leader.is_some()
    }

    /// Whether the user's read limit covers a workflow.
    pub(crate) fn may_read(&self, workflow: &Name) -> bool {
        self.me.may_read(workflow)
    }

    /// Whether the user may read the project files of a workflow.
    pub(crate) fn is_author_of(&self, workflow: &Name) -> bool {
        self.me.role_in(workflow.namespace_str()) >= Some(Role::Author)
    }

    /// Returns the `disabled` attribute for buttons while no change can be committed.
    pub(crate) fn lock(&self) -> &'static str {
        if self.can_change() { "" } else { "disabled" }
    }

    /// Returns the other members, for failover.
    pub(crate) fn others(&self) -> impl Iterator<Item = &MemberView> {
        self.cluster.members.iter().filter(|member| member.id != self.cluster.node)
    }

    /// Returns the themes to offer. Until the user chooses, both are returned, and the stylesheet
    /// hides the one that matches the system preference.
    pub(crate) fn other_themes(&self) -> &'static [&'static str] {
        match self.theme {
            Some("dark") => &["light"],
            Some(_) => &["dark"],
            None => &["dark", "light"],
        }
    }

    /// Returns when this node last heard from a leader with a quorum.
    pub(crate) fn last_contact_at(&self) -> Option<Time> {
        let silence_ms = self.cluster.last_contact_ms?;
        Some(Time(UnixMs(self.now.0.0.saturating_sub(silence_ms))))
    }
}

/// Sets a cookie. An empty value deletes it.
pub(crate) fn set_cookie(response: &mut Response, name: &str, value: &str) {
    set_cookie_for(response, name, value, if value.is_empty() { 0 } else { COOKIE_MAX_AGE });
}

/// Sets a cookie with a lifetime.
pub(crate) fn set_cookie_for(response: &mut Response, name: &str, value: &str, seconds: u64) {
    let pair = form_urlencoded::Serializer::new(String::new()).append_pair(name, value).finish();
    let cookie = format!("{pair}; Path=/; Max-Age={seconds}; HttpOnly; SameSite=Lax");
    if let Ok(cookie) = cookie.parse() {
        response.headers_mut().append(header::SET_COOKIE, cookie);
    }
}

/// `POST /theme`.
pub(crate) async fn set_theme(form: Form) -> Response {
    let mut response = back_to(form.one("back"));
    set_cookie(&mut response, "theme", form.one("theme"));
    response
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_place_has_a_symbol() {
        let symbols = include_str!("../../ui/templates/symbols.html");
        for NavItem { name, icon, .. } in PLACES.into_iter().flatten() {
            assert!(symbols.contains(&format!("<symbol id=\"{icon}\"")), "{name} lacks {icon}");
        }
    }
}
