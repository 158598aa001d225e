//! The outermost layer of the console: refuses other sites, draws what went wrong, and tells
//! browsers what a page may do.

use askama::Template;
use axum::extract::{Request, State};
use axum::http::request::Parts;
use axum::http::{HeaderName, HeaderValue, Method, StatusCode, Uri, header};
use axum::middleware::Next;
use axum::response::{Html, IntoResponse, Redirect, Response};
use quorate_wire::cluster::Member;
use quorate_wire::error::{Code, Problem};

use super::api::Trouble;
use super::piece::DRAWN;
use super::visit::Visit;
use super::{Console, door, mark};
use crate::server::error::Failure;
use crate::server::middleware::csrf::refuse_strangers;

/// What a handler comes to.
pub(super) type Drawn = Result<Response, Trouble>;

/// Nothing but what this process serves, no script and no style within a page.
const POLICY: &str = "default-src 'self'; object-src 'none'; base-uri 'none'; \
                      form-action 'self'; frame-ancestors 'none'; connect-src 'self'";

/// Pages whose items have none.
const LISTS: [&str; 4] = ["/backfills", "/channels", "/settings", "/tokens"];

/// On every page. Who has signed out finds none of them behind the button Back; what may be kept,
/// as a script, says so itself.
const HEADERS: [(HeaderName, &str); 4] = [
    (header::CONTENT_SECURITY_POLICY, POLICY),
    (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
    (header::REFERRER_POLICY, "same-origin"),
    (header::CACHE_CONTROL, "no-store"),
];

/// Whether it is a page for somebody who is let in. Others are not told where the nodes are.
fn is_page(response: &Response) -> bool {
    let media = response.headers().get(header::CONTENT_TYPE);
    let is_html = media.is_some_and(|media| media.as_bytes().starts_with(b"text/html"));
    is_html && response.status() != StatusCode::UNAUTHORIZED
}

/// What such a page may do. It may ask the other nodes whether they are there, to go on at one of them
/// when this one is gone.
fn policy(members: &[Member]) -> HeaderValue {
    let is_plain = |c: u8| c.is_ascii_alphanumeric() || b"-.:[]".contains(&c);
    let addresses = members.iter().map(|member| &member.address);
    let plain = addresses.filter(|address| address.bytes().all(is_plain));
    let nodes: String = plain.map(|address| format!(" http://{address}")).collect();
    let policy = HeaderValue::try_from(format!("{POLICY}{nodes}"));
    policy.unwrap_or(HeaderValue::from_static(POLICY))
}

/// Draws a page.
pub(super) fn draw(page: &impl Template) -> Drawn {
    let drawn = page.render();
    let broken = |error| Failure::new(Code::Internal, format!("cannot render page: {error}"));
    Ok(Html(drawn.map_err(broken)?).into_response())
}

#[derive(Template)]
#[template(path = "problem.html")]
struct ProblemPage<'a> {
    visit: &'a Visit,
    problem: &'a Problem,
}

pub(super) async fn dress(
    State(console): State<Console>,
    request: Request,
    next: Next,
) -> Response {
    let checked = refuse_strangers(console.edge.gate, &request);
    let (parts, body) = request.into_parts();
    let request = Request::from_parts(parts.clone(), body);
    let mut response = match checked {
        Ok(()) => next.run(request).await,
        Err(failure) => Trouble::from(failure).into_response(),
    };
    let failure = response.extensions_mut().remove::<Failure>().map(Trouble::from);
    if let Some(trouble) = failure.or_else(|| response.extensions_mut().remove()) {
        response = explain(&console, &parts, &trouble).await;
    }
    finish(&console, &parts, response).await
}

/// In front of the API: who looks for a page that is not there finds one that says so.
pub(super) async fn stray(
    State(console): State<Console>,
    request: Request,
    next: Next,
) -> Response {
    let accept = request.headers().get(header::ACCEPT).and_then(|accept| accept.to_str().ok());
    let wants_page = accept.is_some_and(|accept| accept.contains("text/html"));
    let path = request.uri().path().to_owned();
    if !wants_page || path.starts_with("/v1/") {
        return next.run(request).await;
    }
    let (parts, body) = request.into_parts();
    let answer = next.run(Request::from_parts(parts.clone(), body)).await;
    if answer.status() != StatusCode::NOT_FOUND {
        return answer;
    }
    let failure = Failure::new(Code::NoSuchRoute, format!("page {path} not found"));
    let page = explain(&console, &parts, &failure.into()).await;
    finish(&console, &parts, page).await
}

/// Who loads the address of a button again is taken to where the button is.
pub(super) async fn step_back(method: Method, uri: Uri) -> Drawn {
    if method != Method::GET {
        let detail = format!("method {method} is not allowed here");
        return Err(Failure::new(Code::MethodNotAllowed, detail).into());
    }
    let (above, _) = uri.path().rsplit_once('/').unwrap_or_default();
    // What has no page of its own is in a list.
    let list = LISTS.into_iter().find(|list| above.starts_with(list));
    let above = list.unwrap_or(if above.is_empty() { "/" } else { above });
    Ok(Redirect::to(above).into_response())
}

/// Draws what went wrong, or asks who is there.
async fn explain(console: &Console, parts: &Parts, Trouble(problem): &Trouble) -> Response {
    match Visit::of(console, parts).await {
        Ok(visit) => draw_problem(&visit, problem),
        // Without a leader nobody can tell whether a token is one that is not known here.
        Err(Trouble(why))
            if [Code::Unauthorized, Code::NoLeader].iter().any(|code| why.code == code.text()) =>
        {
            door::ask(parts, &why).into_response()
        }
        Err(Trouble(worse)) => (StatusCode::INTERNAL_SERVER_ERROR, worse.detail).into_response(),
    }
}

/// Leaves out what the browser has, and says what the page may do.
async fn finish(console: &Console, parts: &Parts, mut response: Response) -> Response {
    if is_page(&response) {
        let policy = || policy(&console.edge.backend.cluster().members);
        response.headers_mut().entry(header::CONTENT_SECURITY_POLICY).or_insert_with(policy);
        if let Some(known) = parts.headers.get(DRAWN) {
            response = console.drawings.leave_out(known, response).await;
        }
    }
    for (name, value) in HEADERS {
        response.headers_mut().entry(name).or_insert(HeaderValue::from_static(value));
    }
    response
}

fn draw_problem(visit: &Visit, problem: &Problem) -> Response {
    let status = StatusCode::from_u16(problem.status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
    match draw(&ProblemPage { visit, problem }) {
        Ok(page) => (status, page).into_response(),
        Err(Trouble(worse)) => (status, worse.detail).into_response(),
    }
}
