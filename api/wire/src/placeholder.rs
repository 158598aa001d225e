//! Templates with `{name}` placeholders. Other braces, as in `${{ params.day }}`, are plain text.

/// Splits a template into its leading text, and each placeholder with the text that follows it.
#[must_use]
pub fn split(template: &str) -> (&str, Vec<(&str, &str)>) {
    let is_name = |letter: char| letter.is_ascii_alphanumeric() || "_*".contains(letter);
    let (mut end, mut parts) = (template.len(), Vec::new());
    for (start, _) in template.rmatch_indices('{') {
        if let Some((name, text)) = template[start + 1..end].split_once('}')
            && !name.is_empty()
            && name.chars().all(is_name)
        {
            parts.push((name, text));
            end = start;
        }
    }
    parts.reverse();
    (&template[..end], parts)
}

/// Replaces the placeholders in one pass, so that braces in a value stay text.
pub fn fill(template: &str, value: impl Fn(&str) -> Option<String>) -> String {
    let (start, parts) = split(template);
    let mut filled = start.to_owned();
    for (name, text) in parts {
        filled.push_str(&value(name).unwrap_or_else(|| format!("{{{name}}}")));
        filled.push_str(text);
    }
    filled
}

/// Returns the value of each placeholder, if the whole of `text` fits the template.
#[must_use]
pub fn capture<'a>(template: &'a str, text: &'a str) -> Option<Vec<(&'a str, &'a str)>> {
    let (start, parts) = split(template);
    let (mut rest, mut values) = (text.strip_prefix(start)?, Vec::new());
    for (at, &(name, following)) in parts.iter().enumerate() {
        let is_last = at + 1 == parts.len();
        let value = if is_last { rest.strip_suffix(following)? } else { before(rest, following)? };
        values.push((name, value));
        rest = &rest[value.len() + following.len()..];
    }
    rest.is_empty().then_some(values)
}

/// Returns the text before the first `separator` outside of quotes, which hold a user's text.
fn before<'a>(text: &'a str, separator: &str) -> Option<&'a str> {
    if !text.contains(separator) {
        return None;
    }
    let (mut is_quoted, mut is_escaped) = (false, false);
    for (at, letter) in text.char_indices() {
        if !is_quoted && text[at..].starts_with(separator) {
            return Some(&text[..at]);
        }
        is_quoted ^= letter == '"' && !is_escaped;
        is_escaped = letter == '\\' && !is_escaped;
    }
    None
}
