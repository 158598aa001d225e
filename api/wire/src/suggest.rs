//! "Did you mean" suggestions for error messages.

/// Minimum Jaro-Winkler similarity for a "did you mean" suggestion: 1 is identical, 0 is unrelated.
const SIMILARITY_MIN: f64 = 0.6;

/// Returns a suffix for an error message: the closest match, or else the list of valid values.
#[must_use]
pub fn nearest(word: &str, known: &[&str]) -> String {
    let scored = known.iter().map(|&known| (strsim::jaro_winkler(word, known), known));
    let near = scored.filter(|&(score, _)| score >= SIMILARITY_MIN);
    match near.max_by(|a, b| a.0.total_cmp(&b.0)) {
        Some((_, known)) => format!("; did you mean {known:?}?"),
        None if known.is_empty() => "; none are accepted here".to_owned(),
        None => format!("; valid values: {}", known.join(", ")),
    }
}
