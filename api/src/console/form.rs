//! Form parsing, and redirects after a form is submitted.

use axum::extract::{FromRequest, Request};
use axum::http::{HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use quorate_wire::encoding::ascii_url;

use super::Console;
use super::api::PageError;
use crate::server::request::read_body_with_timeout;

/// The fields of a submitted form, in order.
#[derive(Clone, Debug)]
pub(crate) struct Form(pub(crate) Vec<(String, String)>);

impl FromRequest<Console> for Form {
    type Rejection = PageError;

    async fn from_request(request: Request, _: &Console) -> Result<Self, PageError> {
        let body = read_body_with_timeout(request.into_body()).await?;
        Ok(Self(form_urlencoded::parse(&body).into_owned().collect()))
    }
}

impl Form {
    /// Returns the first value of a field, or an empty string if it is missing.
    pub(crate) fn one(&self, name: &str) -> &str {
        self.0.iter().find(|field| field.0 == name).map_or("", |field| field.1.as_str())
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
