//! Chooses the language of a request: the user's saved choice, or else the browser's preference.

use axum::extract::Request;
use axum::http::{HeaderMap, header};
use axum::middleware::Next;
use axum::response::Response;

use super::context::set_cookie;
use super::form::{Form, back_to};
use crate::language::Language;
use crate::server::middleware::csrf::cookie;

/// Cookies are shared by all ports of a host, so the name must differ from those of other programs.
const COOKIE: &str = "quorate_language";

pub(crate) fn of(headers: &HeaderMap) -> Language {
    let saved = cookie(headers, COOKIE).and_then(|tag| Language::parse(&tag));
    let accepted = || preferred(headers.get(header::ACCEPT_LANGUAGE)?.to_str().ok()?);
    saved.or_else(accepted).unwrap_or_default()
}

/// Returns the known language with the greatest weight. The first of equals wins.
fn preferred(accepted: &str) -> Option<Language> {
    let weighted = accepted.rsplit(',').filter_map(|item| {
        let (tag, weight) = item.split_once(';').unwrap_or((item, "q=1"));
        let weight: f32 = weight.split_once('=')?.1.trim().parse().ok()?;
        (weight > 0.0).then_some((Language::parse(tag)?, weight))
    });
    weighted.max_by(|one, other| one.1.total_cmp(&other.1)).map(|(language, _)| language)
}

/// Middleware that handles a request in its language.
pub(crate) async fn apply(request: Request, next: Next) -> Response {
    of(request.headers()).scope(next.run(request)).await
}

/// Saves the choice of the switch. An unknown language restores the browser's preference.
pub(crate) async fn save(form: Form) -> Response {
    let mut response = back_to(form.one("back"));
    let tag = Language::parse(form.one("language")).map_or("", Language::tag);
    set_cookie(&mut response, COOKIE, tag);
    response
}
