//! Incremental page updates: sends only the rows and graph elements that a browser lacks.
//!
//! A page is rendered in full after every change, but little of a large run changes at once. Each
//! fragment that the browser already has is replaced by an empty placeholder.

use std::collections::{HashSet, VecDeque};
use std::sync::{Mutex, PoisonError};

use axum::body::{Body, HttpBody, to_bytes};
use axum::http::{HeaderName, HeaderValue};
use axum::response::Response;
use xxhash_rust::xxh3::xxh3_64;

/// Identifies a rendering. The request names the browser's current one, and the response the next.
pub(super) const DRAWN: HeaderName = HeaderName::from_static("quorate-drawn");

/// Size of the rendering cache, which needs one entry per open window. A miss sends the full page.
const DRAWINGS_MAX: usize = 256;

/// The start and end of each kind of fragment. Fragments of the same kind never nest.
const KINDS: [(&str, &str); 3] =
    [("<tr id=\"", "</tr>"), ("<a id=\"", "</a>"), ("<path id=\"", "</path>")];

/// The renderings that browsers have, each with the hashes of its fragments.
#[derive(Debug, Default)]
pub(super) struct Drawings(Mutex<VecDeque<(u64, HashSet<u64>)>>);

impl Drawings {
    /// Removes the fragments that the browser already has from the rendering `known`.
    pub(super) async fn leave_out(&self, known: &HeaderValue, response: Response) -> Response {
        // A streamed response is not a page.
        if response.body().size_hint().exact().is_none() {
            return response;
        }
        let (mut parts, body) = response.into_parts();
        let body = to_bytes(body, usize::MAX).await.expect("the body is already in memory");
        let Ok(page) = str::from_utf8(&body) else {
            return Response::from_parts(parts, Body::from(body));
        };
        let known = known.to_str().ok().and_then(|name| name.parse().ok());
        let (name, output) = self.render_update(known, page);
        parts.headers.insert(DRAWN, HeaderValue::from(name));
        Response::from_parts(parts, Body::from(output))
    }

    /// Returns the ID of this rendering, and the page without the fragments of rendering `known`.
    fn render_update(&self, known: Option<u64>, page: &str) -> (u64, String) {
        let all = || self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let had = {
            let mut all = all();
            // Drop the old rendering: the browser will send the new ID from now on.
            let at = all.iter().position(|(name, _)| Some(*name) == known);
            at.and_then(|at| all.remove(at)).map(|(_, pieces)| pieces).unwrap_or_default()
        };
        let (output, pieces) = replace_known(page, &had);
        let name = xxh3_64(page.as_bytes());
        let mut all = all();
        all.push_front((name, pieces));
        all.truncate(DRAWINGS_MAX);
        (name, output)
    }
}

/// Replaces the fragments whose hash is in `had` with placeholders. Also returns all hashes.
fn replace_known(page: &str, had: &HashSet<u64>) -> (String, HashSet<u64>) {
    let (mut output, mut pieces) = (String::new(), HashSet::new());
    let mut rest = page;
    while let Some(at) = rest.find('<') {
        let (text, tag) = rest.split_at(at);
        output.push_str(text);
        let Some((piece, empty)) = piece(tag) else {
            output.push('<');
            rest = &tag[1..];
            continue;
        };
        let digest = xxh3_64(piece.as_bytes());
        output.push_str(if had.contains(&digest) { &empty } else { piece });
        pieces.insert(digest);
        rest = &tag[piece.len()..];
    }
    output.push_str(rest);
    (output, pieces)
}

/// Returns the fragment at the start of `text`, if there is one, and its placeholder.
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
    fn known_fragments_become_placeholders() {
        let drawings = Drawings::default();
        let (first, output) = drawings.render_update(None, PAGE);
        assert_eq!(output, PAGE, "the first response is the full page");
        let changed = PAGE.replace("waits", "runs");
        let (second, output) = drawings.render_update(Some(first), &changed);
        let expected = "<h1>Tasks</h1><tr id=\"row-a\" data-same></tr>\n\
                        <tr id=\"row-b\"><td>runs</td></tr><tr><td>1 &lt; 2</td></tr>";
        assert_eq!(output, expected);
        assert_ne!(first, second);
        let (_, output) = drawings.render_update(Some(first), &changed);
        assert_eq!(output, changed, "a retry after a lost response gets the full page");
    }

    #[test]
    fn oldest_rendering_is_evicted() {
        let drawings = Drawings::default();
        let (oldest, _) = drawings.render_update(None, PAGE);
        for at in 0..DRAWINGS_MAX {
            drawings.render_update(None, &format!("{PAGE}{at}"));
        }
        assert_eq!(drawings.render_update(Some(oldest), PAGE).1, PAGE);
    }
}
