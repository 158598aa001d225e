//! Makes the console's links work under any path prefix.
//!
//! Templates and handlers write links from the root, such as `/runs`. If a proxy may be in between,
//! the finished response gets relative links instead, such as `../runs`. These are right under
//! every prefix and at the node's own port, and a new page needs no code for them.

use axum::body::{Body, HttpBody as _, to_bytes};
use axum::http::{HeaderValue, header};
use axum::response::Response;

/// The attributes that hold a URL, as they appear before the opening quote.
const URL_ATTRIBUTES: [&str; 5] = ["href=", "src=", "action=", "formaction=", "data-follow="];

/// Makes the redirect and the links of the response to a request for `path` relative.
pub(crate) async fn make_relative(path: &str, response: Response) -> Response {
    let root = way_to_root(path);
    change(response, |link| format!("{root}{link}"), |page| rewrite(page, &root)).await
}

/// Changes a response's redirect from the root, given without its slash, and its page.
pub(crate) async fn change(
    mut response: Response,
    redirect: impl FnOnce(&str) -> String,
    html: impl FnOnce(&str) -> String,
) -> Response {
    if let Some(location) = response.headers_mut().get_mut(header::LOCATION)
        && let Some(rest) = location.to_str().ok().and_then(below_root)
        && let Ok(changed) = HeaderValue::try_from(redirect(rest))
    {
        *location = changed;
    }
    if !is_html(&response) || response.body().size_hint().exact().is_none() {
        return response;
    }
    let (parts, body) = response.into_parts();
    let page = to_bytes(body, usize::MAX).await.expect("the body is already in memory");
    let page = html(&String::from_utf8_lossy(&page));
    Response::from_parts(parts, Body::from(page))
}

pub(crate) fn is_html(response: &Response) -> bool {
    let media = response.headers().get(header::CONTENT_TYPE);
    media.is_some_and(|media| media.as_bytes().starts_with(b"text/html"))
}

/// Returns the relative URL of the home page, as seen from `path`.
fn way_to_root(path: &str) -> String {
    match path.matches('/').count() {
        0 | 1 => "./".to_owned(),
        slashes => "../".repeat(slashes - 1),
    }
}

/// Removes the leading slash of a link from the root. Returns `None` for any other link.
fn below_root(link: &str) -> Option<&str> {
    link.strip_prefix('/').filter(|rest| !rest.starts_with('/'))
}

fn rewrite(page: &str, root: &str) -> String {
    map_links(page, |link| format!("{root}{link}"))
}

/// Rewrites URL attributes only. Users' text is escaped, so it cannot start a tag or end a value.
pub(crate) fn map_links(page: &str, map: impl Fn(&str) -> String) -> String {
    let mut output = String::with_capacity(page.len() + page.len() / 8);
    let mut rest = page;
    while let Some(start) = rest.find('<') {
        let end = rest[start..].find('>').map_or(rest.len(), |length| start + length);
        output.push_str(&rest[..start]);
        // Names and values alternate between the quotes.
        let mut pieces = rest[start..end].split_inclusive('"');
        while let Some(names) = pieces.next() {
            output.push_str(names);
            let name = names.trim_end_matches('"').rsplit([' ', '\n']).next().unwrap_or_default();
            let value = pieces.next().unwrap_or_default();
            match value
                .strip_suffix('"')
                .and_then(below_root)
                .filter(|_| URL_ATTRIBUTES.contains(&name))
            {
                Some(link) => output.extend([map(link).as_str(), "\""]),
                None => output.push_str(value),
            }
        }
        rest = &rest[end..];
    }
    output + rest
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn links_lead_back_to_the_root_from_any_depth() {
        let page = r#"<a id="a" href="/">x</a><form action="/runs?a=/b"><img src="/c"/>"#;
        let expected =
            r#"<a id="a" href="../../">x</a><form action="../../runs?a=/b"><img src="../../c"/>"#;
        assert_eq!(rewrite(page, &way_to_root("/runs/1/logs")), expected);
        assert_eq!([way_to_root("/"), way_to_root("/runs")], ["./", "./"]);
    }

    #[test]
    fn text_values_and_other_links_are_unchanged() {
        for page in [
            r#"<pre>&lt;a href="/runs"&gt; href="/runs"</pre>"#,
            r#"<input name="back" value="/runs" data-key="/">"#,
            r#"<input value="a href="/>"#,
            r##"<a href="#top"></a><a href="//host/"></a><a href="https://host/"></a>"##,
            r#"<a href=""#,
        ] {
            assert_eq!(rewrite(page, "../"), page);
        }
    }
}
