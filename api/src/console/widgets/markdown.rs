//! Renders the Markdown of descriptions and artifacts.
//!
//! HTML stays text, an image becomes a link, and a link needs one of [`SCHEMES`]. The common
//! indentation is removed first, because a description is often an indented docstring.

#![expect(clippy::wildcard_enum_match_arm, reason = "most events of the parser pass unchanged")]

use pulldown_cmark::{
    Alignment, Event, HeadingLevel, LinkType, Options, Parser, Tag, TagEnd, TextMergeStream, html,
};

use super::Markup;

const SCHEMES: [&str; 3] = ["https://", "http://", "mailto:"];

pub(crate) fn render(text: &str) -> Markup {
    write(parse(&dedent(text)))
}

/// Renders the first heading or paragraph, for a list or a header.
pub(crate) fn summary(text: &str) -> Markup {
    let text = dedent(text);
    let opens_text =
        |event: &Event<'_>| is_block(event) && !matches!(event, Event::Start(Tag::CodeBlock(_)));
    write(parse(&text).skip_while(opens_text).take_while(|event| !is_block(event)))
}

/// Whether the Markdown is longer than its [`summary`].
pub(crate) fn is_long(text: &str) -> bool {
    let text = dedent(text);
    let is_code = |event: &Event<'_>| matches!(event, Event::Start(Tag::CodeBlock(_)));
    let blocks: Vec<_> = parse(&text).filter(is_block).take(3).collect();
    blocks.len() > 2 || blocks.iter().any(is_code)
}

fn parse(text: &str) -> impl Iterator<Item = Event<'_>> {
    TextMergeStream::new(Parser::new_ext(
        text,
        Options::ENABLE_TABLES | Options::ENABLE_STRIKETHROUGH,
    ))
}

/// Removes the indentation that all lines after the first share, as Python does for a docstring.
/// Text whose first line is a list item keeps it, because it nests the following items.
fn dedent(text: &str) -> String {
    let indent = |line: &str| line.len() - line.trim_start_matches([' ', '\t']).len();
    let (first, rest) = text.split_once('\n').unwrap_or((text, ""));
    let filled = rest.lines().filter(|line| !line.trim().is_empty());
    let mut shared = filled.map(indent).min().unwrap_or(0);
    if matches!(Parser::new(first.trim_start()).next(), Some(Event::Start(Tag::List(_)))) {
        shared = shared.min(indent(first));
    }
    let rest = rest.lines().map(|line| &line[indent(line).min(shared)..]);
    [first.trim_start()].into_iter().chain(rest).collect::<Vec<_>>().join("\n")
}

fn is_block(event: &Event<'_>) -> bool {
    let end = match event {
        Event::Start(tag) => tag.to_end(),
        Event::End(end) => *end,
        other => return matches!(other, Event::Rule),
    };
    !matches!(
        end,
        TagEnd::Emphasis | TagEnd::Strong | TagEnd::Strikethrough | TagEnd::Link | TagEnd::Image
    )
}

/// Applies our rules. Every `Event::Html` that reaches the writer is made here.
fn write<'a>(events: impl Iterator<Item = Event<'a>>) -> Markup {
    let (mut safe, mut is_code) = (Vec::new(), false);
    // For each open link or image: its address, if it became a link, and the position of its label.
    let mut links: Vec<Option<(String, usize)>> = Vec::new();
    for event in events {
        match event {
            Event::Start(
                Tag::Link { dest_url, link_type, .. } | Tag::Image { dest_url, link_type, .. },
            ) => {
                let scheme = if link_type == LinkType::Email { "mailto:" } else { "" };
                let url = format!("{scheme}{dest_url}");
                let is_link = is_safe(&url) && links.iter().all(Option::is_none);
                safe.extend(is_link.then(|| anchor(&url)));
                links.push(is_link.then_some((url, safe.len())));
            }
            Event::End(TagEnd::Link | TagEnd::Image) => {
                if let Some((url, label)) = links.pop().flatten() {
                    safe.extend((safe.len() == label).then(|| Event::Text(url.into())));
                    safe.push(Event::Html("</a>".into()));
                }
            }
            Event::Text(text) if !is_code && links.is_empty() => link_addresses(&text, &mut safe),
            Event::Html(text) | Event::InlineHtml(text) => safe.push(Event::Text(text)),
            Event::Start(Tag::CodeBlock(_)) => {
                is_code = true;
                safe.push(Event::Html("<pre tabindex=\"0\">".into()));
            }
            Event::End(TagEnd::CodeBlock) => {
                is_code = false;
                safe.push(Event::Html("</pre>".into()));
            }
            other => safe.push(restyle(other)),
        }
    }
    let mut out = String::new();
    html::push_html(&mut out, safe.into_iter());
    Markup(out)
}

fn restyle(event: Event<'_>) -> Event<'_> {
    // The page has the first level, and its sections the second.
    let lower = |level| HeadingLevel::try_from(level as usize + 2).unwrap_or(HeadingLevel::H6);
    match event {
        Event::Start(Tag::Heading { level, id, classes, attrs }) => {
            Event::Start(Tag::Heading { level: lower(level), id, classes, attrs })
        }
        Event::End(TagEnd::Heading(level)) => Event::End(TagEnd::Heading(lower(level))),
        Event::Start(Tag::HtmlBlock) => Event::Start(Tag::Paragraph),
        Event::End(TagEnd::HtmlBlock) => Event::End(TagEnd::Paragraph),
        // An alignment would be an inline style, which the content security policy forbids.
        Event::Start(Tag::Table(columns)) => {
            Event::Start(Tag::Table(vec![Alignment::None; columns.len()]))
        }
        other => other,
    }
}

/// Adds text, and turns the bare URLs in it into links.
fn link_addresses(text: &str, events: &mut Vec<Event<'_>>) {
    let (mut done, mut is_in_word) = (0, false);
    for (at, letter) in text.char_indices() {
        if at >= done && !is_in_word && is_safe(&text[at..]) {
            let mut words =
                text[at..].split(|it: char| !it.is_ascii_graphic() || "<>\"".contains(it));
            let url = words.next().unwrap_or_default();
            let url = url.trim_end_matches(['.', ',', ';', ':', ')', '!', '?']);
            if is_safe(url) {
                let [before, label] =
                    [&text[done..at], url].map(|it| Event::Text(it.to_owned().into()));
                events.extend([before, anchor(url), label, Event::Html("</a>".into())]);
                done = at + url.len();
            }
        }
        is_in_word = letter.is_ascii_alphanumeric() || letter == '_';
    }
    events.push(Event::Text(text[done..].to_owned().into()));
}

fn is_safe(url: &str) -> bool {
    SCHEMES.iter().any(|scheme| url.starts_with(scheme))
}

fn anchor(url: &str) -> Event<'static> {
    let url =
        url.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;").replace('"', "&quot;");
    Event::Html(format!("<a href=\"{url}\" rel=\"noopener noreferrer\">").into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn indented_docstring_keeps_its_structure() {
        let text = "# Orders\n    Loads **raw_orders** and\n    `a<b`.\n\n    - one\n      1. two\n    \
                    - three\n\n    ```sql\n    select\n      1\n    ```\n    a | b\n    --|--\n    1 | 2";
        let expected = "<h3>Orders</h3><p>Loads <strong>raw_orders</strong> and<code>a&lt;b</code>.\
                        </p><ul><li>one<ol><li>two</li></ol></li><li>three</li></ul>\
                        <pre tabindex=\"0\">select  1</pre><table><thead><tr><th>a</th><th>b</th>\
                        </tr></thead><tbody><tr><td>1</td><td>2</td></tr></tbody></table>";
        assert_eq!(render(text).0.replace('\n', ""), expected);
        assert_eq!(
            (summary(text).0.as_str(), is_long(text), is_long("a\nb\n")),
            ("Orders", true, false)
        );
    }

    #[test]
    fn names_and_schedules_stay_text() {
        for text in ["stg_a_b and _c_d", "0 * * * * or 2 * 3", "a__b__c", "[x] done"] {
            assert_eq!(render(text).0, format!("<p>{text}</p>\n"));
        }
    }

    #[test]
    fn html_stays_text_and_only_safe_addresses_become_links() {
        let link = |url: &str, label: &str| {
            format!("<a href=\"{url}\" rel=\"noopener noreferrer\">{label}</a>")
        };
        for (text, expected) in [
            ("<script>x</script>", "&lt;script&gt;x&lt;/script&gt;".to_owned()),
            ("[a](java&#115;cript:x) [b](/runs) <javascript:x>", "a b javascript:x".to_owned()),
            ("![](https://a/b.png)", link("https://a/b.png", "https://a/b.png")),
            ("[![c](https://a)](https://b)", link("https://b", "c")),
            ("见https://a/b_c.", format!("见{}.", link("https://a/b_c", "https://a/b_c"))),
            ("[d][e]\n\n[e]: mailto:f@g", link("mailto:f@g", "d")),
        ] {
            assert_eq!(summary(text).0, expected);
        }
    }

    #[test]
    fn no_combination_of_marks_makes_another_tag_or_an_unsafe_link() {
        let pieces = [
            "<img src=x>",
            "[a](javascript:x)",
            "![",
            "](https://a/\"x=\"1)",
            "http://b",
            "\"",
            "`",
            "**",
            "_",
            "\\",
            "\n",
            "\n- ",
            "\n```",
            "|\n-|-\n",
            "# ",
            "> ",
            "订",
            "\u{3000}",
            " ",
        ];
        let own =
            r#"</?(p|h\d|hr|ul|ol|li|em|strong|del|code|blockquote|t[a-z]+)>|</(a|pre)>|<[hb]r />"#;
        let attributes =
            r#"<pre tabindex="0">|<a href="https?://[^"<>]*" rel="noopener noreferrer">"#;
        let tags = regex::Regex::new(&format!("{own}|{attributes}")).unwrap();
        let mut seed = 1_usize;
        for _ in 0..3_000 {
            let text = [(); 12].map(|()| {
                seed = (seed * 75 + 74) % 65_537;
                pieces[seed % pieces.len()]
            });
            let html = render(&text.concat()).0 + &summary(&text.concat()).0;
            assert!(!tags.replace_all(&html, "").contains(['<', '>']), "{text:?}: {html}");
        }
    }
}
