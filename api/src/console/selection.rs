//! The namespace of a page.
//!
//! It comes from the page's address and never from a cookie, so that a form cannot act on the
//! namespace of another tab. Templates write links without it, and the finished response gets it.
//! The lists of daily work span all of the user's namespaces, unless their address names one.

use std::sync::{Arc, OnceLock};

use axum::http::request::Parts;
use axum::response::Response;
use quorate_model::{Namespace, RunId, ScheduleId};
use quorate_wire::encoding::percent_encode;
use quorate_wire::error::Code;
use quorate_wire::view::CallerView;

use super::links;
use crate::server::context::AppState;
use crate::server::error::ApiError;

/// The lists whose items have their stored name in the path.
const NAMED: [&str; 6] = ["connections", "workflows", "schedules", "pools", "channels", "tokens"];

/// The value of `namespace` that selects all namespaces.
pub(crate) const ALL: &str = "*";

/// The pages that can show several namespaces.
pub(crate) const SPANNING: [&str; 7] =
    ["/", "/runs", "/runs/bulk", "/workflows", "/schedules", "/approvals", "/audit"];

/// The request extension through which the middleware learns the namespace of the page.
#[derive(Clone, Debug, Default)]
pub(crate) struct Selected(Arc<OnceLock<Namespace>>);

/// An object that a path names.
enum Object {
    Named(Namespace),
    Run(RunId),
}

/// `path` has no leading slash.
fn object(path: &str) -> Option<Object> {
    let (list, rest) = path.split_once('/')?;
    let item = rest.split('/').next()?;
    if list == "runs" {
        return item.parse().ok().map(Object::Run);
    }
    let (name, _) = form_urlencoded::parse(item.as_bytes()).next()?;
    // Every name is also the id of a schedule.
    let id: ScheduleId = name.parse().ok().filter(|_| NAMED.contains(&list))?;
    Some(Object::Named(id.workflow.namespace()))
}

/// Returns the namespace that the query selects.
pub(crate) fn requested(parts: &Parts) -> Result<Option<Namespace>, ApiError> {
    let mut pairs = form_urlencoded::parse(parts.uri.query().unwrap_or_default().as_bytes());
    let found = pairs.find(|(key, _)| key == "namespace").filter(|(_, name)| name != ALL);
    let found = found.map(|(_, name)| name.parse::<Namespace>());
    found.transpose().map_err(|error| ApiError::new(Code::BadQuery, error.to_string()))
}

/// Returns the namespace of the page's object, or else the requested one. Returns `None` for a page
/// that spans namespaces.
pub(crate) fn select(app: &AppState, parts: &Parts, me: &CallerView) -> Option<Namespace> {
    let requested = requested(parts).ok().flatten();
    let has_several = me.namespaces.len() + usize::from(!me.no_role) > 1;
    if has_several && requested.is_none() && SPANNING.contains(&parts.uri.path()) {
        return None;
    }
    let stays_in_default = has_several && !me.no_role && requested == Some(Namespace::DEFAULT);
    let owner = match object(parts.uri.path().trim_start_matches('/')) {
        Some(Object::Named(owner)) => {
            Some(owner).filter(|owner| !owner.is_default() || requested.is_none())
        }
        Some(Object::Run(id)) if !me.namespaces.is_empty() => {
            let found = app.run(id).ok().flatten().filter(|it| me.may_read(&it.run.workflow));
            found.map(|it| it.run.workflow.namespace())
        }
        Some(Object::Run(_)) | None => None,
    };
    // A form without a namespace came from a page of `default`.
    let first =
        || me.namespaces.keys().next().filter(|_| me.no_role && parts.method.is_safe()).cloned();
    let namespace = owner.or(requested).or_else(first).unwrap_or_default();
    // The links of an error page must lead back to a namespace that the user can open.
    if let Some(Selected(selected)) = parts.extensions.get()
        && (me.namespaces.contains_key(&namespace) || stays_in_default && namespace.is_default())
    {
        selected.get_or_init(|| namespace.clone());
    }
    Some(namespace)
}

/// Adds the page's namespace to the redirect, the links and the forms of a response.
pub(crate) async fn keep_in_links(parts: &Parts, response: Response) -> Response {
    let selected = parts.extensions.get().and_then(|Selected(selected)| selected.get());
    let Some(namespace) = selected else { return response };
    let pair = format!("namespace={}", percent_encode(namespace.as_str()));
    let page = |page: &str| {
        with_fields(&links::map_links(page, |link| with_pair(link, "&amp;", &pair)), namespace)
    };
    links::change(response, |link| with_pair(link, "&", &pair), page).await
}

/// `link` has no leading slash. In a page, its query may have `&` as an entity such as `&#38;`.
fn with_pair(link: &str, and: &str, pair: &str) -> String {
    let (path, rest) = link.split_at(link.find(['?', '#']).unwrap_or(link.len()));
    let has_one = rest.split(['?', '&', ';']).any(|known| known.starts_with("namespace="));
    let is_file = ["assets/", "docs/", "v1/"].iter().any(|folder| path.starts_with(folder));
    match rest.strip_prefix('?') {
        _ if has_one || is_file || object(path).is_some() => format!("/{link}"),
        Some(query) => format!("/{path}?{pair}{and}{query}"),
        None => format!("/{path}?{pair}{rest}"),
    }
}

/// A browser replaces the query of a `GET` form's action, so such a form needs a field. The name
/// of a namespace has no character that HTML escapes.
fn with_fields(page: &str, namespace: &Namespace) -> String {
    let field = format!(r#"<input type="hidden" name="namespace" value="{namespace}">"#);
    let needs_field = |tag: &str| tag.starts_with("form ") && !tag.contains(r#"method="post""#);
    let pieces = page.split_inclusive('>').flat_map(|piece| {
        let is_needed = piece.rsplit_once('<').is_some_and(|(_, tag)| needs_field(tag));
        [piece, if is_needed { &field } else { "" }]
    });
    pieces.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_links_that_do_not_name_their_namespace_get_it() {
        let changed = |link| with_pair(link, "&", "namespace=a");
        assert_eq!(changed(""), "/?namespace=a");
        assert_eq!(changed("settings#secrets"), "/settings?namespace=a#secrets");
        assert_eq!(changed("runs/bulk?x=1&#38;y=2"), "/runs/bulk?namespace=a&x=1&#38;y=2");
        for link in ["workflows/etl", "schedules/b::etl:day/pause", "?x=1&#38;namespace=b"] {
            assert_eq!(changed(link), format!("/{link}"));
        }
    }
}
