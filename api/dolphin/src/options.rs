//! The release to imitate, and the facts that DolphinScheduler's requests leave out.

use quorate_expression::Zone;
use quorate_import::DolphinVersion;

/// The path under which the API is served.
pub const ROOT: &str = "/dolphinscheduler";

/// The settings of the API.
#[derive(Clone, Debug)]
pub struct Options {
    pub(crate) version: DolphinVersion,
    pub(crate) timezone: String,
    pub(crate) zone: Zone,
    prefix: String,
    pub(crate) is_https: bool,
}

impl Options {
    /// Checks the settings. `url` is the node's URL as clients know it, and may be empty.
    ///
    /// # Errors
    ///
    /// A message that names the wrong flag.
    pub fn new(version: &str, timezone: &str, url: &str) -> Result<Self, String> {
        if !["3.1", "3.2", "3.3", "3.4"].contains(&version) {
            return Err(format!(
                "--dolphinscheduler-api must be 3.1, 3.2, 3.3 or 3.4, not {version:?}"
            ));
        }
        let zone = Zone::named(timezone).ok_or_else(|| {
            format!(
                "--dolphinscheduler-timezone {timezone:?} is unknown; use a name such as \
                 Asia/Shanghai"
            )
        })?;
        let prefix = url.splitn(4, '/').nth(3).map(|path| format!("/{path}")).unwrap_or_default();
        if below(&prefix, ROOT).is_some() {
            return Err(format!(
                "--dolphinscheduler-api uses the path {ROOT}; choose another for --external-url"
            ));
        }
        let (timezone, is_https) = (timezone.to_owned(), url.starts_with("https:"));
        Ok(Self { version: version.parse()?, timezone, zone, prefix, is_https })
    }

    /// Returns the part of a path that follows the root. A proxy may have removed its prefix.
    pub(crate) fn route_of<'p>(&self, path: &'p str) -> Option<&'p str> {
        below(below(path, &self.prefix).unwrap_or(path), ROOT)
    }

    /// Whether the release is 3.`minor` or later.
    pub(crate) fn since(&self, minor: u8) -> bool {
        self.version >= DolphinVersion::new(3, minor, 0)
    }

    /// Translates a route, parameter or field of 3.2 to the release's spelling.
    pub(crate) fn spell(&self, name: &str) -> String {
        if self.since(3) { renamed(name) } else { name.to_owned() }
    }

    /// Translates a name of 3.2 to the spelling that the release does not use.
    pub(crate) fn misspell(&self, name: &str) -> String {
        if self.since(3) { name.to_owned() } else { renamed(name) }
    }
}

/// Release 3.3 renamed `process` to `workflow`.
fn renamed(name: &str) -> String {
    name.replace("process", "workflow")
        .replace("Process", "Workflow")
        .replace("PROCESS", "WORKFLOW")
        .replace("DefineCode", "DefinitionCode")
}

fn below<'p>(path: &'p str, folder: &str) -> Option<&'p str> {
    path.strip_prefix(folder).filter(|rest| rest.is_empty() || rest.starts_with('/'))
}
