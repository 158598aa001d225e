//! Shows, reads and answers every form that changes something.
//!
//! A page describes a form as an [`Action`] with its [`Field`]s. The form's path selects a route of
//! the API, whose role decides who sees it, and whose request type says how each field is read. A
//! handler that fails needs no more code, because the form comes back with the error.

mod action;
mod field;
pub(crate) mod params;
mod refusal;
mod request;
mod route;

use std::convert::Infallible;

use axum::extract::FromRequestParts;
use axum::http::request::Parts;
use axum::http::{HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use quorate_wire::encoding::ascii_url;

use super::Console;
pub(crate) use action::Action;
pub(crate) use field::Field;
pub(crate) use refusal::{Refusal, show_again, words};
pub(crate) use request::send;

/// The option of a rerun that repeats no success.
pub(crate) const KEEP_RESULTS: &str = "keep_results";

/// The consent of a user who has seen that a plan repeats a success.
pub(crate) const REPEAT_SUCCESSES: &str = "repeat_successes";

/// The field with the page that has the form.
pub(crate) const BACK: &str = "back";

/// The field with a random value, which is the same each time that one page's form is sent.
pub(crate) const KEY: &str = "key";

/// The field with the version that the form replaces, or with [`NEW`].
const EXPECTED: &str = "expected";
const NEW: &str = "new";

/// The fields of a submitted form, in order.
#[derive(Clone, Debug, Default)]
pub(crate) struct Form(pub(crate) Vec<(String, String)>);

impl FromRequestParts<Console> for Form {
    type Rejection = Infallible;

    /// The middleware has read the body.
    async fn from_request_parts(parts: &mut Parts, _: &Console) -> Result<Self, Infallible> {
        Ok(parts.extensions.remove().unwrap_or_default())
    }
}

impl Form {
    /// Parses a body. A browser sends every line break as CRLF.
    pub(crate) fn parse(body: &[u8]) -> Self {
        let pairs = form_urlencoded::parse(body);
        Self(pairs.map(|(name, text)| (name.into_owned(), text.replace("\r\n", "\n"))).collect())
    }

    /// Returns the first value of a field, or an empty string if it is missing.
    pub(crate) fn one(&self, name: &str) -> &str {
        self.0.iter().find(|field| field.0 == name).map_or("", |field| field.1.as_str())
    }

    /// Returns the values of a field that are not empty.
    pub(crate) fn all<'f>(&'f self, name: &'f str) -> impl Iterator<Item = &'f str> {
        let own = self.0.iter().filter(move |field| field.0 == name && !field.1.is_empty());
        own.map(|field| field.1.as_str())
    }
}

/// Redirects to a console page, or to the home page if the path leads to another site.
pub(crate) fn back_to(path: &str) -> Response {
    // Browsers treat `//host` and `/\host` as other sites, and first remove any tab.
    let is_ours = path.starts_with('/')
        && !path[1..].starts_with(['/', '\\'])
        && !path.contains(char::is_control);
    let path = HeaderValue::from_str(&ascii_url(path)).ok().filter(|_| is_ours);
    let path = path.unwrap_or_else(|| HeaderValue::from_static("/"));
    (StatusCode::SEE_OTHER, [(header::LOCATION, path)]).into_response()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn never_redirects_to_another_site() {
        let goes_to = |path| back_to(path).headers()[header::LOCATION].clone();
        assert_eq!(goes_to("/runs?state=failed"), "/runs?state=failed");
        assert_eq!(goes_to("/workflows/日%E6%8A%A5"), "/workflows/%E6%97%A5%E6%8A%A5");
        for elsewhere in [
            "//evil.example",
            "/\\evil.example",
            "https://evil.example",
            "",
            "/\n",
            "/\t/evil.example",
        ] {
            assert_eq!(goes_to(elsewhere), "/", "{elsewhere:?}");
        }
    }
}
