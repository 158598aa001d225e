//! Somebody who looks at a page, and what every page shows around what it is about.

use axum::extract::FromRequestParts;
use axum::http::header;
use axum::http::request::Parts;
use axum::response::Response;
use quorate_model::{Role, UnixMs};
use quorate_wire::page::Page;
use quorate_wire::time::{Time, now};
use quorate_wire::view::{CallerView, ClusterView, MemberView};
use serde::de::DeserializeOwned;

use super::Console;
use super::api::Trouble;
use super::form::{Form, back_to};
use crate::server::middleware::csrf::cookie;

/// A place in the navigation.
#[derive(Clone, Copy, Debug)]
pub(super) struct Place {
    pub(super) path: &'static str,
    pub(super) name: &'static str,
    /// A symbol of `symbols.html`.
    pub(super) icon: &'static str,
    /// Goes there after `g`.
    pub(super) key: char,
    /// Whoever may not see it is not shown the way.
    pub(super) role: Role,
}

const fn place(path: &'static str, name: &'static str, icon: &'static str, key: char) -> Place {
    Place { path, name, icon, key, role: Role::Viewer }
}

const fn office(path: &'static str, name: &'static str, icon: &'static str, key: char) -> Place {
    Place { path, name, icon, key, role: Role::Admin }
}

/// The navigation: what people do all day, then what it runs on.
const PLACES: [&[Place]; 2] = [
    &[
        place("/", "Home", "home", 'h'),
        place("/runs", "Runs", "runs", 'r'),
        place("/workflows", "Workflows", "workflows", 'w'),
        place("/schedules", "Schedules", "schedules", 's'),
        place("/backfills", "Backfills", "rewind", 'b'),
        place("/approvals", "Approvals", "approvals", 'a'),
    ],
    &[
        place("/workers", "Workers", "workers", 'k'),
        place("/pools", "Queue and pools", "pools", 'p'),
        place("/settings", "Settings", "settings", 'v'),
        place("/channels", "Alerts", "channels", 'l'),
        place("/cluster", "Cluster", "cluster", 'c'),
        place("/docs", "API docs", "api", 'd'),
        office("/tokens", "Tokens", "tokens", 't'),
        office("/audit", "Audit", "audit", 'u'),
    ],
];

/// How long a browser remembers a choice, in seconds: a year.
const REMEMBERED: u32 = 365 * 24 * 3_600;

/// Somebody who looks at a page.
#[derive(Clone, Debug)]
pub(super) struct Visit {
    /// Asks the API for them.
    pub(super) console: Console,
    /// Whom the cluster takes them for.
    pub(super) me: CallerView,
    /// As this node sees it.
    pub(super) cluster: ClusterView,
    /// By the clock of this node.
    pub(super) now: Time,
    /// `light` or `dark`; what the system prefers if they never chose.
    pub(super) theme: Option<&'static str>,
    /// What they called themselves last.
    pub(super) by: String,
    pub(super) path: String,
    pairs: Vec<(String, String)>,
}

impl FromRequestParts<Console> for Visit {
    type Rejection = Trouble;

    async fn from_request_parts(parts: &mut Parts, console: &Console) -> Result<Self, Trouble> {
        Self::of(console, parts).await
    }
}

impl Visit {
    pub(super) async fn of(console: &Console, parts: &Parts) -> Result<Self, Trouble> {
        let Parts { headers, uri, .. } = parts;
        let theme = cookie(headers, "theme");
        let query = uri.query().unwrap_or_default();
        let api = console.api.on_behalf_of(parts);
        let me: CallerView = api.get("/v1/auth/me", &[]).await?;
        Ok(Self {
            cluster: api.get("/v1/cluster", &[]).await?,
            console: Console { api, ..console.clone() },
            now: Time(now()),
            theme: ["light", "dark"].into_iter().find(|known| theme.as_deref() == Some(known)),
            by: cookie(headers, "by").unwrap_or_else(|| me.name.clone()),
            me,
            path: uri.path().to_owned(),
            pairs: form_urlencoded::parse(query.as_bytes()).into_owned().collect(),
        })
    }

    /// Reads something as this node knows it. A page must not wait for a leader: it says by
    /// itself that there is none.
    pub(super) async fn get<T: DeserializeOwned>(
        &self,
        path: &str,
        query: &[(&str, &str)],
    ) -> Result<T, Trouble> {
        let mut all = vec![("stale", "true")];
        all.extend_from_slice(query);
        self.console.api.get(path, &all).await
    }

    /// Reads that part of a list which the page is asked for.
    pub(super) async fn get_page<T: DeserializeOwned>(
        &self,
        path: &str,
        query: &[(&str, &str)],
    ) -> Result<Page<T>, Trouble> {
        let token = self.asked("page_token");
        let next = (!token.is_empty()).then_some(("page_token", token));
        let query: Vec<_> = next.into_iter().chain(query.iter().copied()).collect();
        self.get(path, &query).await
    }

    /// What the query of the page says; empty if it says nothing.
    pub(super) fn asked(&self, name: &str) -> &str {
        let pair = self.pairs.iter().find(|pair| pair.0 == name);
        pair.map_or("", |pair| pair.1.as_str())
    }

    /// This page with another value in its query, from its first page on.
    pub(super) fn with(&self, name: &str, value: &str) -> String {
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

    pub(super) fn places() -> &'static [&'static [Place]] {
        &PLACES
    }

    pub(super) fn is_at(&self, place: &Place) -> bool {
        let below = self.path.strip_prefix(place.path);
        below.is_some_and(|rest| rest.is_empty() || (place.path != "/" && rest.starts_with('/')))
    }

    /// Whether a change can be committed, as far as this node knows.
    pub(super) fn can_change(&self) -> bool {
        self.cluster.quorate && self.cluster.leader.is_some()
    }

    /// For buttons that change something.
    pub(super) fn lock(&self) -> &'static str {
        if self.can_change() && self.me.role > Role::Viewer { "" } else { "disabled" }
    }

    /// Nodes to ask when this one is gone.
    pub(super) fn others(&self) -> impl Iterator<Item = &MemberView> {
        self.cluster.members.iter().filter(|member| member.id != self.cluster.node)
    }

    /// Which themes to offer: both until one is chosen, of which the page shows the one that the
    /// system does not have.
    pub(super) fn other_themes(&self) -> &'static [&'static str] {
        match self.theme {
            Some("dark") => &["light"],
            Some(_) => &["dark"],
            None => &["dark", "light"],
        }
    }

    /// When this node last heard a leader with a quorum.
    pub(super) fn heard_at(&self) -> Option<Time> {
        let silence_ms = self.cluster.last_contact_ms?;
        Some(Time(UnixMs(self.now.0.0.saturating_sub(silence_ms))))
    }
}

/// Has the browser remember something for the console; nothing has it forget.
pub(super) fn remember(response: &mut Response, name: &str, value: &str) {
    let pair = form_urlencoded::Serializer::new(String::new()).append_pair(name, value).finish();
    let seconds = if value.is_empty() { 0 } else { REMEMBERED };
    let cookie = format!("{pair}; Path=/; Max-Age={seconds}; HttpOnly; SameSite=Lax");
    if let Ok(cookie) = cookie.parse() {
        response.headers_mut().append(header::SET_COOKIE, cookie);
    }
}

/// `POST /theme`.
pub(super) async fn set_theme(form: Form) -> Response {
    let mut response = back_to(form.one("back"));
    remember(&mut response, "theme", form.one("theme"));
    response
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_place_has_a_symbol() {
        let symbols = include_str!("../../ui/symbols.html");
        for Place { name, icon, .. } in PLACES.into_iter().flatten() {
            assert!(symbols.contains(&format!("<symbol id=\"{icon}\"")), "{name} lacks {icon}");
        }
    }
}
