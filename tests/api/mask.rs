//! Replaces values that vary between runs with placeholders, for golden files.

use std::sync::LazyLock;

use regex::Regex;

const MASKS: [(&str, &str); 17] = [
    (r"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}", "<id>"),
    (r"\d{4}-\d\d-\d\d[T ][0-9:.]+(Z|[+-]\d\d:\d\d)?", "<time>"),
    (r"\b20\d\d-\d\d-\d\d\b", "<day>"),
    (r"127(\.\d+){3}:\d+", "<address>"),
    (r"q[rw]_\w+", "<token>"),
    (r"\b[0-9a-f]{16,}\b", "<digest>"),
    (r"\b\d+(\.\d+)?(ms|s|m|h|d)\b", "<span>"),
    (r"\b\d+(\.\d+)? ([KMGT]iB|bytes)\b", "<size>"),
    (r"@\d+", "@<n>"),
    (r#""v(\d+)(-\d+)+""#, r#""v$1-<n>""#),
    (r"\b\d+ finished\b", "<n> finished"),
    (r#"end="\w+""#, "end=<end>"),
    (r"\bcontainment=\w+", "containment=<best>"),
    (r#"\b(slots=|cpu_millis":)\d+"#, "$1<n>"),
    (r"\b([wb])\d+\b", "$1<n>"),
    (r"\bnode \d{2,}\b", "node <n>"),
    (r"/(members|workers|backfills)/\d+", "/$1/<n>"),
];

pub fn mask(text: &str) -> String {
    static COMPILED: LazyLock<Vec<(Regex, &str)>> = LazyLock::new(|| {
        let compile =
            |(pattern, instead)| (Regex::new(pattern).expect("the pattern is valid"), instead);
        MASKS.into_iter().map(compile).collect()
    });
    COMPILED.iter().fold(text.to_owned(), |text, (pattern, instead)| {
        pattern.replace_all(&text, *instead).into_owned()
    })
}
