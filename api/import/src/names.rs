//! Turns the names of other schedulers into valid, unique names, changing as little as possible.

use std::collections::{HashMap, HashSet};

use quorate_model::Name;
use unicode_normalization::UnicodeNormalization as _;

/// Leaves room in a file name for a number and `.quorate.yaml`.
const BYTES_MAX: usize = 200;
const CHARS_MAX: usize = 120;

/// Leaves room in the 63 bytes of a namespace for a number.
const NAMESPACE_BYTES_MAX: usize = 59;

/// A workflow name. It is also a safe name for a file, a folder, a pool or an environment.
pub(crate) fn workflow(original: &str) -> String {
    let name = slug(original, "._-", '-');
    or(name.trim_start_matches(['.', '_', '-']), "workflow")
}

/// The namespace for a DolphinScheduler project, unless another project of the import has it.
#[must_use]
pub fn namespace_of(project: &str) -> String {
    let name = slug(project, "._-", '-');
    let name = name.trim_start_matches(['.', '_', '-']);
    if ["default", "user", "group", "oidc", "ldap"].contains(&name) {
        return format!("{name}-project");
    }
    if !name.is_empty() && name.len() <= NAMESPACE_BYTES_MAX {
        return name.to_owned();
    }
    // Long names often differ only at their end.
    let hash =
        project.bytes().fold(0_u32, |hash, byte| hash.wrapping_mul(31).wrapping_add(byte.into()));
    let head = &name[..name.floor_char_boundary(NAMESPACE_BYTES_MAX - 9)];
    format!("{}-{hash:08x}", or(head, "project"))
}

/// A task id.
pub(crate) fn task(original: &str) -> String {
    or(slug(original, "_-", '_').trim_start_matches('-'), "task")
}

/// The name of a parameter or a variable.
pub(crate) fn identifier(original: &str) -> String {
    let name = or(&slug(original, "_", '_'), "value");
    if quorate_spec::check_identifier(&name).is_ok() { name } else { format!("_{name}") }
}

/// The name of a secret or an environment variable: upper-case ASCII.
pub(crate) fn secret(original: &str) -> String {
    let ascii = original.replace(|c: char| !c.is_ascii(), " ").to_ascii_uppercase();
    let name = or(&slug(&ascii, "_", '_'), "SECRET");
    if quorate_spec::check_variable(&name).is_ok() { name } else { format!("_{name}") }
}

/// A relative path that stays inside its folder, or `None` if `path` has no such form. A leading
/// `/` is dropped.
pub(crate) fn relative_path(path: &str) -> Option<String> {
    let parts: Vec<&str> = path.split('/').filter(|part| !matches!(*part, "" | ".")).collect();
    let is_safe = |part: &&str| {
        *part != ".."
            && !part.eq_ignore_ascii_case(".git")
            && part.len() <= 255
            && !part.contains(|c: char| c == '\\' || c.is_control())
    };
    (!parts.is_empty() && path.len() <= 1024 && parts.iter().all(is_safe)).then(|| parts.join("/"))
}

fn or(name: &str, fallback: &str) -> String {
    if name.is_empty() { fallback } else { name }.to_owned()
}

/// Keeps letters, digits and `kept`, and replaces each run of other characters with `separator`.
fn slug(original: &str, kept: &str, separator: char) -> String {
    let (mut name, mut has_gap) = (String::new(), false);
    for c in original.nfc().take(4 * CHARS_MAX) {
        let is_kept = if c.is_ascii() {
            c.is_ascii_alphanumeric() || kept.contains(c)
        } else {
            // A combining mark is valid only after its letter.
            let before = name.chars().next_back().filter(|_| !has_gap).unwrap_or('_');
            format!("_{before}{c}").parse::<Name>().is_ok()
        };
        if !is_kept {
            has_gap = true;
            continue;
        }
        if name.len() + 5 > BYTES_MAX || name.chars().count() + 2 > CHARS_MAX {
            break;
        }
        if has_gap && !kept.contains(c) && name.ends_with(|last| !kept.contains(last)) {
            name.push(separator);
        }
        name.push(c);
        has_gap = false;
    }
    name
}

/// Hands out each name once. Case is ignored, because some file systems ignore it.
#[derive(Clone, Debug, Default)]
pub(crate) struct Unique {
    taken: HashSet<String>,
    /// The last number given to each name, so that many equal names take linear time.
    numbers: HashMap<String, usize>,
}

impl Unique {
    /// Returns `name`, or `name_2`, `name_3` and so on if it is taken.
    pub(crate) fn claim(&mut self, name: &str) -> String {
        let mut candidate = name.to_owned();
        while !self.taken.insert(candidate.to_lowercase()) {
            let number = self.numbers.entry(name.to_lowercase()).or_insert(1);
            *number += 1;
            candidate = format!("{name}_{number}");
        }
        candidate
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keeps_valid_names_and_repairs_others() {
        assert_eq!(workflow("Daily_ETL.v2"), "Daily_ETL.v2");
        assert_eq!(workflow("每日 报表（新）"), "每日-报表-新");
        assert_eq!(workflow("../../etc - x"), "etc-x");
        assert_eq!(workflow("cafe\u{301}"), "café");
        assert_eq!(workflow("📈"), "workflow");
        assert_eq!(task("load v1.2"), "load_v1_2");
        assert_eq!(identifier("2nd-day"), "_2nd_day");
        assert_eq!(secret("订单 db-1"), "DB_1");
        assert_eq!(secret("ld-key"), "_LD_KEY");
        for long in ["a ".repeat(500), "报".repeat(500), "cafe\u{301}".to_owned()] {
            assert!(format!("{}_99999", workflow(&long)).parse::<Name>().is_ok());
        }
    }

    #[test]
    fn every_project_gets_a_valid_namespace_of_its_own() {
        assert_eq!(namespace_of("数据 仓库"), "数据-仓库");
        assert_eq!(namespace_of("user"), "user-project");
        let long = "报".repeat(30);
        let names = [&format!("{long}甲"), &format!("{long}乙"), "📈", "📉"].map(namespace_of);
        assert_eq!(names.iter().collect::<HashSet<_>>().len(), 4);
        for name in names {
            assert!(format!("{name}_999").parse::<quorate_model::Namespace>().is_ok(), "{name}");
        }
    }

    #[test]
    fn numbers_repeated_names() {
        let mut names = Unique::default();
        let claimed = ["a", "a_2", "A", "a"].map(|name| names.claim(name));
        assert_eq!(claimed, ["a", "a_2", "A_3", "a_4"]);
    }

    #[test]
    fn refuses_paths_that_leave_their_folder() {
        assert_eq!(relative_path("/etl/./a.sh").as_deref(), Some("etl/a.sh"));
        for path in ["", "/", "../a", "a/../../b", "a\\..\\b", ".git/config", "a\0"] {
            assert_eq!(relative_path(path), None, "{path:?}");
        }
    }
}
