//! Fits alert text into a receiver's size limit without cutting a link.

use quorate_model::DETAIL_BYTES_MAX;

const ELLIPSIS: char = '\u{2026}';

/// Returns an upper bound on the bytes that `text` takes in any request, after JSON escapes and
/// Slack's HTML entities.
pub(super) fn size(text: &str) -> usize {
    text.chars().map(char_size).sum()
}

fn char_size(letter: char) -> usize {
    match letter {
        '"' | '\\' | '\n' => 2,
        '<' | '>' | '&' => 5,
        '\0'..' ' => 6,
        _ => letter.len_utf8(),
    }
}

/// Shortens `text` to a [`size`] of at most `size_max`. A link is kept whole or left out.
pub(super) fn shorten(text: &str, size_max: usize) -> String {
    if size(text) <= size_max {
        return text.to_owned();
    }
    let mut used = ELLIPSIS.len_utf8();
    let first_over = text.char_indices().find(|&(_, letter)| {
        used += char_size(letter);
        used > size_max
    });
    cut(text, first_over.map_or(text.len(), |(at, _)| at))
}

/// Removes the rest of a link that the state machine cut when it stored an alert's detail.
pub(super) fn without_cut_link(detail: &str) -> String {
    // The cut is at a character boundary, up to three bytes before the limit.
    let is_cut = (DETAIL_BYTES_MAX - 3..=DETAIL_BYTES_MAX).contains(&detail.len());
    let start = link_start(detail, detail.len()).filter(|_| is_cut);
    start.map_or_else(|| detail.to_owned(), |start| format!("{}{ELLIPSIS}", &detail[..start]))
}

/// Cuts `text` at byte `at`, or before the link that spans it.
fn cut(text: &str, at: usize) -> String {
    let is_word_end = text[at..].starts_with(char::is_whitespace);
    match link_start(text, at) {
        // Directly after a link, the ellipsis would become part of it.
        Some(_) if is_word_end => text[..at].to_owned(),
        start => format!("{}{ELLIPSIS}", &text[..start.unwrap_or(at)]),
    }
}

/// Returns where the link starts that contains or ends at byte `at`, if there is one.
fn link_start(text: &str, at: usize) -> Option<usize> {
    let word = text[..at].trim_end_matches(|letter: char| !letter.is_whitespace()).len();
    let separator = text[word..].split(char::is_whitespace).next()?.find("://")?;
    let scheme = |letter: char| letter.is_ascii_alphabetic();
    let start = text[..word + separator].trim_end_matches(scheme).len();
    (start < at).then_some(start)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shortened_text_fits_and_has_whole_links_at_every_limit() {
        let link = "https://example.com/a?b=1&c=2";
        let text = format!("\u{5931}\u{8d25}\"\u{1}\u{89c1}{link}\nand more");
        for size_max in 3..size(&text) {
            let short = shorten(&text, size_max);
            assert!(size(&short) <= size_max, "{size_max}: {short}");
            let found = short.find('h').and_then(|at| short[at..].split('\n').next());
            assert!(found.is_none_or(|found| found == link), "{size_max}: {short}");
        }
        assert_eq!(shorten(&text, size(&text)), text);
    }

    #[test]
    fn link_that_was_cut_in_storage_is_left_out() {
        let stored = format!("{} https://exa", "x".repeat(500));
        assert_eq!(without_cut_link(&stored), format!("{} \u{2026}", "x".repeat(500)));
        assert_eq!(without_cut_link("see https://example.com"), "see https://example.com");
    }
}
