//! References to secrets that live outside Quorate.

use std::fmt;
use std::str::FromStr;

/// Maximum length of a reference.
const BYTES_MAX: usize = 1_024;

/// Where the value of a secret is read from. The log stores only this reference.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum SecretSource {
    /// `file:KEY`, below the namespace's folder in the leader's `--secrets-dir`.
    File(SourcePath),
    /// `vault:PATH#FIELD`, in a key-value engine of Vault.
    Vault {
        /// The path as `vault kv get` takes it, starting with the mount.
        path: SourcePath,
        /// The field of the secret at that path.
        field: String,
    },
}

/// A relative path that cannot leave the folder in which it starts.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SourcePath(String);

impl SourcePath {
    /// Returns the path as a string.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Whether this path is `folder`, or lies below it.
    #[must_use]
    pub fn is_within(&self, folder: &str) -> bool {
        self.0.strip_prefix(folder).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
    }
}

impl FromStr for SourcePath {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        if text.len() > BYTES_MAX {
            return Err(format!("the path is longer than {BYTES_MAX} bytes"));
        }
        if text.split('/').any(|part| matches!(part, "" | "." | "..")) {
            return Err("the path must be relative, and have no empty part, `.` or `..`".into());
        }
        // A proxy before Vault could decode `%2e` or treat a backslash as a slash.
        if text.contains(|it: char| it.is_control() || matches!(it, '%' | '\\')) {
            return Err("the path cannot contain `%`, a backslash or a control character".into());
        }
        Ok(Self(text.to_owned()))
    }
}

impl fmt::Display for SourcePath {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl FromStr for SecretSource {
    /// Never quotes the text, which may be a value that was given by mistake.
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text.split_once(':') {
            Some(("file", key)) => key.parse().map(Self::File),
            Some(("vault", rest)) => {
                let is_field = |it: &str| {
                    (1..=BYTES_MAX).contains(&it.len()) && !it.contains(char::is_control)
                };
                let (path, field) = rest
                    .split_once('#')
                    .filter(|(_, field)| is_field(field))
                    .ok_or("name the field after the path, as in vault:secret/sales/db#password")?;
                Ok(Self::Vault { path: path.parse()?, field: field.to_owned() })
            }
            Some(_) | None => Err("a source is file:KEY or vault:PATH#FIELD".to_owned()),
        }
    }
}

// Stored text: part of format 5, do not reword.
impl fmt::Display for SecretSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::File(key) => write!(f, "file:{key}"),
            Self::Vault { path, field } => write!(f, "vault:{path}#{field}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reference_is_stored_as_it_was_written() {
        for text in ["file:pg", "file:db/..data/pg", "vault:kv/销售/a b#pass#word"] {
            assert_eq!(text.parse::<SecretSource>().unwrap().to_string(), text);
        }
    }

    #[test]
    fn reference_cannot_leave_its_folder() {
        for bad in [
            "file:",
            "file:/etc/passwd",
            "file:../hr/pg",
            "file:a/./b",
            "vault:kv/sales/../hr/db#x",
            "vault:kv/sales/%2e%2e/hr#x",
            "vault:kv/sales//db#x",
            "vault:kv/sales/db",
            "vault:kv/sales/db#",
            "hunter2",
        ] {
            assert!(bad.parse::<SecretSource>().is_err(), "{bad}");
        }
        let within = |path: &str| path.parse::<SourcePath>().unwrap().is_within("kv/sales");
        let paths = ["kv/sales", "kv/sales/db", "kv/sales2/db", "kv"];
        assert_eq!(paths.map(within), [true, true, false, false]);
    }
}
