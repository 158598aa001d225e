//! Name validation and "did you mean" suggestions.

use quorate_model::{NAME_BYTES_MAX, NAME_CHARS_MAX, Name, NameError, Namespace};

const NO_NAMESPACE: &str = "remove the namespace; only a call, a wait or a trigger can name one";

/// The closest known word, if it is close enough to be a typo.
pub(crate) fn nearest<'w>(word: &str, known: impl IntoIterator<Item = &'w str>) -> Option<&'w str> {
    let length = word.chars().count();
    let distance_max = (length / 3).clamp(1, 3).min(length.saturating_sub(1));
    known
        .into_iter()
        .filter(|other| other.chars().count().abs_diff(length) <= distance_max)
        .map(|other| (strsim::osa_distance(&word.to_lowercase(), &other.to_lowercase()), other))
        .filter(|&(distance, _)| distance <= distance_max)
        .min_by_key(|&(distance, _)| distance)
        .map(|(_, other)| other)
}

/// The name of a workflow. It cannot start with `_`.
pub(crate) fn workflow(text: &str) -> Result<Name, String> {
    checked(
        text,
        "workflow name",
        |_| !text.starts_with('_'),
        || {
            format!(
                "use 1 to {NAME_CHARS_MAX} letters, digits, '.', '_' or '-', starting with a letter \
             or a digit"
            )
        },
    )
}

/// The name of a workflow that a file refers to. It may have a namespace, as in `sales::etl`.
pub(crate) fn used_workflow(text: &str) -> Result<Name, String> {
    let Some((namespace, local)) = text.split_once("::") else { return workflow(text) };
    namespace.parse::<Namespace>().map_err(|error| error.to_string())?;
    workflow(local)?;
    Name::parse_full(text).map_err(|error| error.to_string())
}

/// The id of a task. Dots separate the names of its groups.
pub(crate) fn task(text: &str) -> Result<Name, String> {
    checked(
        text,
        "task id",
        |_| true,
        || {
            format!(
                "use 1 to {NAME_CHARS_MAX} letters, digits, '.', '_' or '-', starting with a \
                 letter, a digit or '_'"
            )
        },
    )
}

/// Checks the name of a parameter or a variable, which must be a valid identifier in templates.
///
/// # Errors
///
/// Returns a message that explains why the name is invalid.
pub fn param(text: &str) -> Result<Name, String> {
    checked(text, "parameter or variable name", Name::is_identifier, || {
        "use letters, digits and '_', and do not start with a digit".to_owned()
    })
}

/// The name of a label or an output.
pub(crate) fn any(text: &str) -> Result<Name, String> {
    text.parse().map_err(|error: NameError| match Name::parse_full(text) {
        Ok(_) => format!("invalid name {text:?}: {NO_NAMESPACE}"),
        Err(_) => error.to_string(),
    })
}

/// Checks the name of an environment variable that a task sets.
///
/// # Errors
///
/// Returns a message that explains why the name is invalid or reserved.
pub fn variable(text: &str) -> Result<(), String> {
    // Workers reject these too. LD_* could make a task run code before its program starts.
    if text.starts_with("QUORATE_") || text.starts_with("LD_") {
        return Err(format!("{text:?} cannot be set: QUORATE_* and LD_* are reserved"));
    }
    if is_identifier(text) && text.len() <= NAME_BYTES_MAX {
        return Ok(());
    }
    let letters = if text.is_ascii() { "letters" } else { "ASCII letters" };
    Err(format!(
        "{text:?} is not a valid environment variable name; use 1 to {NAME_BYTES_MAX} \
             {letters}, digits and '_', and do not start with a digit"
    ))
}

/// Suggests an environment variable for the value of a parameter or an output.
pub(crate) fn variable_for(name: &str) -> String {
    if name.is_ascii() { name.to_ascii_uppercase().replace('-', "_") } else { "VALUE".to_owned() }
}

/// Parses a name that must also pass `is_allowed`. `rule` describes the valid names.
fn checked(
    text: &str,
    what: &str,
    is_allowed: impl Fn(&Name) -> bool,
    rule: impl Fn() -> String,
) -> Result<Name, String> {
    let advice = match text.parse::<Name>() {
        Ok(name) if is_allowed(&name) => return Ok(name),
        // The model explains the rules that only non-ASCII names can break.
        Err(error) if !text.is_ascii() && error.advice() != NameError(String::new()).advice() => {
            error.advice()
        }
        Err(_) if Name::parse_full(text).is_ok() => NO_NAMESPACE.to_owned(),
        Ok(_) | Err(_) => rule(),
    };
    Err(format!("{text:?} is not a valid {what}; {advice}"))
}

/// Makes a name from a title in any script, by replacing spaces and punctuation with `separator`.
pub(crate) fn unicode_slug(title: &str, separator: char) -> Option<String> {
    if title.parse::<Name>().is_ok() {
        return Some(title.to_owned());
    }
    // The letter in front lets combining marks pass.
    let is_part = |c: char| c.is_alphanumeric() || format!("字{c}").parse::<Name>().is_ok();
    let title: String = title.chars().take(NAME_CHARS_MAX).collect();
    let words: Vec<&str> = title.split(|c| !is_part(c)).filter(|word| !word.is_empty()).collect();
    let name = words.join(separator.encode_utf8(&mut [0; 4]));
    name.parse::<Name>().is_ok().then_some(name)
}

fn is_identifier(text: &str) -> bool {
    text.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'_')
        && !text.starts_with(|first: char| first.is_ascii_digit())
        && !text.is_empty()
}

/// Derives a workflow name from a file name: `Daily Sales.quorate.yaml` becomes `daily-sales`.
/// Other letters than ASCII ones are kept only if the file name has no ASCII letter or digit, so
/// that existing files keep their names. Returns `None` if no valid characters remain.
#[must_use]
pub fn name_of_file(file: &str) -> Option<String> {
    let file = file.rsplit('/').next().unwrap_or(file);
    let stem = ["yaml", "yml", "json"]
        .iter()
        .find_map(|ending| file.strip_suffix(ending)?.strip_suffix('.'))
        .unwrap_or(file);
    let stem = stem.strip_suffix(".quorate").unwrap_or(stem);
    let keep = |char: char| char.is_ascii_alphanumeric() || matches!(char, '.' | '_' | '-');
    let name: String = stem.chars().map(|char| if keep(char) { char } else { '-' }).collect();
    let name = name.to_ascii_lowercase();
    let name = name.trim_start_matches(['.', '_', '-']);
    let name = &name[..name.len().min(NAME_BYTES_MAX)];
    if name.is_empty() {
        return unicode_slug(stem.trim_start_matches(['.', '_', '-']), '-');
    }
    Some(name.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn suggests_the_nearest_word() {
        let keys = ["needs", "name", "run", "retry", "runs_on"];
        assert_eq!(nearest("need", keys), Some("needs"));
        assert_eq!(nearest("rnu", keys), Some("run"));
        assert_eq!(nearest("Retry", keys), Some("retry"));
        assert_eq!(nearest("zzz", keys), None);
        assert_eq!(nearest("", keys), None);
    }

    #[test]
    fn accepts_names_up_to_the_length_limit() {
        let long = "a".repeat(NAME_BYTES_MAX);
        for check in [workflow, task, param, any] {
            assert!(check(&long).is_ok());
            assert!(check(&format!("{long}a")).is_err());
            assert!(check("").is_err());
        }
        assert!(variable(&long).is_ok() && variable(&format!("{long}a")).is_err());
        assert!(workflow("a.b-c_9").is_ok() && workflow("A").is_ok() && workflow("_a").is_err());
        assert!(task("A-b_9").is_ok() && task("1.b").is_ok() && task("-a").is_err());
        assert!(param("day_2").is_ok() && param("2day").is_err() && param("a-b").is_err());
        assert!(variable("_X9").is_ok() && variable("9X").is_err());
        assert!(variable("QUORATE_RUN_ID").is_err());
    }

    #[test]
    fn accepts_letters_of_any_script() {
        for check in [workflow, task, param, any] {
            for name in ["每日报表", "Größe", "DailyETL", "नमस्ते"] {
                assert_eq!(check(name).unwrap().as_str(), name);
            }
            assert!(check("每日 报表").is_err() && check("📈").is_err());
            assert!(check("cafe\u{301}").unwrap_err().contains("precomposed"));
            assert!(check(&"报".repeat(81)).unwrap_err().contains("240 bytes"));
        }
        assert!(variable("日期").unwrap_err().contains("ASCII"));
        assert_eq!(nearest("每日报", ["每日报表", "加载"]), Some("每日报表"));
        assert_eq!(variable_for("row-count"), "ROW_COUNT");
        assert_eq!(variable_for("日期"), "VALUE");
    }

    #[test]
    fn names_a_workflow_after_its_file() {
        let name = |file| name_of_file(file).unwrap_or_default();
        assert_eq!(name("jobs/Daily Sales.quorate.yaml"), "daily-sales");
        assert_eq!(name("hello.yml"), "hello");
        assert_eq!(name("a.b.json"), "a.b");
        assert_eq!(name("每日 报表.yaml"), "每日-报表");
        assert_eq!(name("报表-daily.yaml"), "daily");
        assert_eq!(name("-"), "");
        assert_eq!(name(".quorate.yaml"), "");
    }
}
