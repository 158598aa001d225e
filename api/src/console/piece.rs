//! Rows and boxes of a page, of which a browser is sent those that it does not have.
//!
//! A page is drawn as a whole whenever something on it may have changed. Of a large run little
//! does at once: what a browser has already is left out, and only told where it stands.

use std::collections::{HashSet, VecDeque};
use std::sync::{Mutex, PoisonError};

use axum::body::{Body, HttpBody, to_bytes};
use axum::http::{HeaderName, HeaderValue};
use axum::response::Response;
use xxhash_rust::xxh3::xxh3_64;

/// Names a drawing: a script says which one it has, and is told which one it has then.
pub(super) const DRAWN: HeaderName = HeaderName::from_static("quorate-drawn");

/// Drawings that are remembered: one for each window that is looked at. Whoever has another is sent
/// all of a page.
const DRAWINGS_MAX: usize = 256;

/// How the elements begin and end that are pieces. None is within another of its kind.
const KINDS: [(&str, &str); 3] =
    [("<tr id=\"", "</tr>"), ("<a id=\"", "</a>"), ("<path id=\"", "</path>")];

/// The drawings that browsers have, each with the digests of its pieces.
#[derive(Debug, Default)]
pub(super) struct Drawings(Mutex<VecDeque<(u64, HashSet<u64>)>>);

impl Drawings {
    /// The same answer without what the browser has already, which knows the drawing `known`.
    pub(super) async fn leave_out(&self, known: &HeaderValue, response: Response) -> Response {
        // A stream is no page.
        if response.body().size_hint().exact().is_none() {
            return response;
        }
        let (mut parts, body) = response.into_parts();
        let body = to_bytes(body, usize::MAX).await.expect("what is there as a whole is read");
        let Ok(page) = str::from_utf8(&body) else {
            return Response::from_parts(parts, Body::from(body));
        };
        let known = known.to_str().ok().and_then(|name| name.parse().ok());
        let (name, news) = self.news(known, page);
        parts.headers.insert(DRAWN, HeaderValue::from(name));
        Response::from_parts(parts, Body::from(news))
    }

    /// What is new of a page to whoever has a drawing of it, and the name of this one.
    fn news(&self, known: Option<u64>, page: &str) -> (u64, String) {
        let all = || self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let had = {
            let mut all = all();
            // Nobody asks with it again: they have this one then.
            let at = all.iter().position(|(name, _)| Some(*name) == known);
            at.and_then(|at| all.remove(at)).map(|(_, pieces)| pieces).unwrap_or_default()
        };
        let (news, pieces) = differ(page, &had);
        let name = xxh3_64(page.as_bytes());
        let mut all = all();
        all.push_front((name, pieces));
        all.truncate(DRAWINGS_MAX);
        (name, news)
    }
}

/// A page with an empty element for each piece that is among some, and the digests of all pieces.
fn differ(page: &str, had: &HashSet<u64>) -> (String, HashSet<u64>) {
    let (mut news, mut pieces) = (String::new(), HashSet::new());
    let mut rest = page;
    while let Some(at) = rest.find('<') {
        let (text, tag) = rest.split_at(at);
        news.push_str(text);
        let Some((piece, empty)) = piece(tag) else {
            news.push('<');
            rest = &tag[1..];
            continue;
        };
        let digest = xxh3_64(piece.as_bytes());
        news.push_str(if had.contains(&digest) { &empty } else { piece });
        pieces.insert(digest);
        rest = &tag[piece.len()..];
    }
    news.push_str(rest);
    (news, pieces)
}

/// The piece that a text begins with, if it does, and what stands for it where it is left out.
fn piece(text: &str) -> Option<(&str, String)> {
    let (begin, end) = KINDS.into_iter().find(|(begin, _)| text.starts_with(begin))?;
    let piece = &text[..text.find(end)? + end.len()];
    let id = piece[begin.len()..].split('"').next()?;
    Some((piece, format!("{begin}{id}\" data-same>{end}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    const PAGE: &str = "<h1>Tasks</h1><tr id=\"row-a\"><td><a href=\"/a\">a</a></td></tr>\n\
                        <tr id=\"row-b\"><td>waits</td></tr><tr><td>1 &lt; 2</td></tr>";

    #[test]
    fn what_a_browser_has_is_left_out_and_keeps_its_place() {
        let drawings = Drawings::default();
        let (first, news) = drawings.news(None, PAGE);
        assert_eq!(news, PAGE, "who has nothing is sent all of it");
        let changed = PAGE.replace("waits", "runs");
        let (second, news) = drawings.news(Some(first), &changed);
        let expected = "<h1>Tasks</h1><tr id=\"row-a\" data-same></tr>\n\
                        <tr id=\"row-b\"><td>runs</td></tr><tr><td>1 &lt; 2</td></tr>";
        assert_eq!(news, expected);
        assert_ne!(first, second);
        let (_, news) = drawings.news(Some(first), &changed);
        assert_eq!(news, changed, "an answer that never came is sent once more, all of it");
    }

    #[test]
    fn drawings_of_windows_that_are_closed_are_forgotten() {
        let drawings = Drawings::default();
        let (oldest, _) = drawings.news(None, PAGE);
        for at in 0..DRAWINGS_MAX {
            drawings.news(None, &format!("{PAGE}{at}"));
        }
        assert_eq!(drawings.news(Some(oldest), PAGE).1, PAGE);
    }
}
