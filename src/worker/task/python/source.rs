//! The part of a cache key that says where pip and uv get their packages.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use url::Url;

use super::Spec;
use super::key::{ARCHIVES, read};

/// Parts of the names of settings that cannot change which packages are installed.
const NEUTRAL: [&str; 4] = ["CACHE", "_LOG", "PASSWORD", "TOKEN"];

/// Parts of the names of settings whose value may be a path to packages or to further settings.
const LOCATIONS: [&str; 6] = ["INDEX", "LINKS", "CONSTRAINT", "REQUIREMENT", "OVERRIDE", "CONFIG"];

/// Maximum number of entries that are examined in one local package folder.
const ENTRIES_MAX: usize = 100_000;

pub(super) type Env = BTreeMap<String, String>;

/// The places of an installer's settings, from the most general to the most specific.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Scope {
    System,
    User,
    Project,
    /// A variable, or a file that a variable names.
    Task,
    /// The source of a single dependency.
    Package,
}

pub(super) fn environment() -> Env {
    let pairs = std::env::vars_os();
    pairs
        .filter_map(|(name, value)| name.into_string().ok().zip(value.into_string().ok()))
        .collect()
}

pub(super) fn text_of(file: &Path) -> String {
    String::from_utf8_lossy(&read(file).unwrap_or_default()).into_owned()
}

/// Passes the installers' variables, their configuration files and the local package files that
/// these name to `add`.
pub(super) fn describe(spec: &Spec, env: &BTreeMap<String, String>, add: &mut impl FnMut(&[u8])) {
    let has_any = |name: &str, parts: &[&str]| parts.iter().any(|part| name.contains(part));
    let mut files: Vec<_> =
        configuration_files(&spec.root, env).into_iter().map(|it| it.1).collect();
    // A lock lists the local packages exactly.
    files.retain(|file| !(spec.is_locked() && file.ends_with(super::lock::PROJECT)));
    let mut texts = Vec::new();
    for (name, value) in env {
        if !(name.starts_with("PIP_") || name.starts_with("UV_")) || has_any(name, &NEUTRAL) {
            continue;
        }
        add(name.as_bytes());
        add(stable(value, &spec.root).as_bytes());
        if has_any(name, &LOCATIONS) {
            files.extend(local_paths(value, &spec.root));
            texts.push(value.clone());
        }
    }
    for bytes in files.iter().filter(|file| file.is_file()).filter_map(|file| read(file).ok()) {
        let text = String::from_utf8_lossy(&bytes).into_owned();
        add(stable(&text, &spec.root).as_bytes());
        texts.push(text);
    }
    for line in texts.iter().flat_map(|text| text.lines()).filter(|it| !it.contains("cache-dir")) {
        let is_in_project = |path: PathBuf| path.starts_with(&spec.root);
        if let Some(bundle) = spec.bundle
            && local_paths(line, &spec.root).any(is_in_project)
        {
            add(&bundle.0);
        }
        describe_packages(line, &spec.root, add);
    }
}

/// Passes the name, size and time of each package file outside the project that `text` leads to.
pub(super) fn describe_packages(text: &str, root: &Path, add: &mut impl FnMut(&[u8])) {
    let list = |folder: &Path| fs::read_dir(folder).into_iter().flatten().flatten();
    let is_outside = |path: &PathBuf| !path.starts_with(root) && path.parent().is_some();
    for path in local_paths(text, root).filter(is_outside) {
        // An index has one folder for each package.
        let entries = list(&path).flat_map(|entry| list(&entry.path()).chain([entry]));
        let mut files: Vec<_> = entries.take(ENTRIES_MAX).map(|entry| entry.path()).collect();
        files.push(path);
        files.retain(|file| ARCHIVES.iter().any(|end| file.to_string_lossy().ends_with(end)));
        files.sort_unstable();
        for file in files {
            let stamp = fs::metadata(&file).ok().map(|it| (it.len(), it.mtime(), it.mtime_nsec()));
            add(format!("{file:?} {stamp:?}").as_bytes());
        }
    }
}

pub(super) fn configuration_files(root: &Path, env: &Env) -> Vec<(Scope, PathBuf)> {
    let home = env.get("HOME").map(PathBuf::from).or_else(std::env::home_dir);
    let home = home.unwrap_or_else(|| "/".into());
    let variable = |name: &str| env.get(name).filter(|value| !value.trim().is_empty());
    let own = variable("XDG_CONFIG_HOME").map_or_else(|| home.join(".config"), PathBuf::from);
    let system = variable("XDG_CONFIG_DIRS").map_or("/etc/xdg", String::as_str);
    let folders = std::env::split_paths(system).map(|folder| (Scope::System, folder));
    let mut files: Vec<_> = folders
        .chain([(Scope::User, own), (Scope::System, "/etc".into())])
        .flat_map(|(scope, it)| [(scope, it.join("pip/pip.conf")), (scope, it.join("uv/uv.toml"))])
        .collect();
    files.push((Scope::System, "/etc/pip.conf".into()));
    files.push((Scope::User, home.join(".pip/pip.conf")));
    files.push((Scope::Project, root.join("uv.toml")));
    let project = root.join("pyproject.toml");
    if read(&project).is_ok_and(|bytes| String::from_utf8_lossy(&bytes).contains("tool.uv")) {
        files.push((Scope::Project, project));
    }
    files
}

fn words(text: &str) -> impl Iterator<Item = &str> {
    text.split(|c: char| c.is_whitespace() || "=,\"'".contains(c)).filter(|word| !word.is_empty())
}

/// Returns the words of `text` that name an existing file or folder.
fn local_paths(text: &str, root: &Path) -> impl Iterator<Item = PathBuf> {
    let path = |word: &str| {
        let url = word.find("file:").and_then(|start| Url::parse(&word[start..]).ok());
        url.and_then(|url| url.to_file_path().ok()).unwrap_or_else(|| root.join(word))
    };
    let lines = text.lines().filter_map(|line| line.split('#').next());
    lines.flat_map(words).map(path).filter(|path| path.exists())
}

/// Removes what differs between attempts that use one source: the path of the workspace, and the
/// passwords in URLs, which are often short-lived tokens.
fn stable(text: &str, root: &Path) -> String {
    let text = text.replace(&*root.to_string_lossy(), ".");
    let without_password = |word: &str| {
        let mut url = Url::parse(word).ok()?;
        url.set_password(None).ok().map(|()| url.to_string())
    };
    let words = words(&text).map(|word| without_password(word).unwrap_or_else(|| word.to_owned()));
    words.collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests {
    use quorate_model::BundleId;

    use super::*;

    fn key(site: &Path, bundle: u8, name: &str, value: &str) -> Vec<u8> {
        let (root, bundle) = (site.join("project"), Some(BundleId([bundle; 32])));
        fs::create_dir_all(root.join("wheels")).unwrap();
        let (venvs, requirements, argv) = Default::default();
        let env = [("HOME", site.to_str().unwrap()), (name, value)];
        let env = env.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
        let (spec, mut key) = (Spec { venvs, root, requirements, bundle, argv }, Vec::new());
        describe(&spec, &env, &mut |bytes| key.extend_from_slice(bytes));
        key
    }

    #[test]
    fn key_follows_the_index_but_not_its_password() {
        let site = tempfile::tempdir().unwrap();
        for name in ["PIP_INDEX_URL", "UV_DEFAULT_INDEX"] {
            let of = |bundle, url| key(site.path(), bundle, name, url);
            assert_ne!(of(1, "https://u:1@index.test/a"), of(1, "https://u:1@index.test/b"));
            assert_eq!(of(1, "https://u:1@index.test/a"), of(2, "https://u:2@index.test/a"));
            assert_ne!(of(1, "wheels"), of(2, "wheels"));
        }
    }

    #[test]
    fn key_follows_configuration_files_and_local_packages() {
        let site = tempfile::tempdir().unwrap();
        let links = format!("file://{}/index", site.path().display());
        let of = || key(site.path(), 1, "PIP_FIND_LINKS", &links);
        for file in [".config/pip/pip.conf", "project/uv.toml", "index/a.whl", "index/b/b.tar.gz"] {
            let file = site.path().join(file);
            fs::create_dir_all(file.parent().unwrap()).unwrap();
            for text in ["first", "second"] {
                let before = of();
                fs::write(&file, text).unwrap();
                assert_ne!(before, of(), "{file:?}");
            }
        }
    }
}
