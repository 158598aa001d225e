//! What a form says, and where the browser goes then.

use axum::extract::{FromRequest, Request};
use axum::http::{HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};

use super::Console;
use super::api::Trouble;
use crate::server::request::body_in_time;

/// The fields of a form, in its order.
#[derive(Clone, Debug)]
pub(super) struct Form(pub(super) Vec<(String, String)>);

impl FromRequest<Console> for Form {
    type Rejection = Trouble;

    async fn from_request(request: Request, _: &Console) -> Result<Self, Trouble> {
        let body = body_in_time(request.into_body()).await?;
        Ok(Self(form_urlencoded::parse(&body).into_owned().collect()))
    }
}

impl Form {
    /// The first value of a field; empty if there is none.
    pub(super) fn one(&self, name: &str) -> &str {
        self.0.iter().find(|field| field.0 == name).map_or("", |field| field.1.as_str())
    }
}

/// Goes on to a page of the console; home if the path leads elsewhere.
pub(super) fn back_to(path: &str) -> Response {
    // `//host` and `/\host` are other sites to a browser.
    let is_ours = path.starts_with('/') && !path[1..].starts_with(['/', '\\']);
    let path = HeaderValue::from_str(path).ok().filter(|_| is_ours);
    let path = path.unwrap_or_else(|| HeaderValue::from_static("/"));
    (StatusCode::SEE_OTHER, [(header::LOCATION, path)]).into_response()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nobody_is_led_to_another_site() {
        let goes_to = |path| back_to(path).headers()[header::LOCATION].clone();
        assert_eq!(goes_to("/runs?state=failed"), "/runs?state=failed");
        for elsewhere in ["//evil.example", "/\\evil.example", "https://evil.example", "", "/\n"] {
            assert_eq!(goes_to(elsewhere), "/", "{elsewhere:?}");
        }
    }
}
