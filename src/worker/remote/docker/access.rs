//! Decides which parts of the host a container may reach.

use std::fs;
use std::path::{Component, Path, PathBuf};

use crate::isolation::Protected;

/// The directory in the container that holds the task's own files.
pub(super) const TASK_ROOT: &str = "/quorate";

/// The prefixes with which Podman reads an image from the host instead of a registry.
const TRANSPORTS: [&str; 10] = [
    "atomic",
    "containers-storage",
    "dir",
    "docker-archive",
    "docker-daemon",
    "oci",
    "oci-archive",
    "ostree",
    "sif",
    "tarball",
];

/// A bind mount.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Mount {
    pub(super) source: PathBuf,
    pub(super) target: String,
    pub(super) is_read_only: bool,
}

impl Mount {
    /// Returns the `--mount` flag. Unlike `--volume`, it fails if the engine lacks the source.
    pub(super) fn flag(&self) -> Result<String, String> {
        let (source, target) = (self.source.to_string_lossy(), &self.target);
        // The value is parsed as CSV, so these characters could add options.
        let is_special = |c: char| c.is_control() || matches!(c, ',' | '"' | '\u{fffd}');
        if source.contains(is_special) || target.contains(is_special) {
            return Err(format!(
                "cannot mount {source:?} at {target:?}: a path must not contain a comma, a quote \
                 or a control character"
            ));
        }
        let mode = if self.is_read_only { ",readonly" } else { "" };
        Ok(format!("--mount=type=bind,source={source},target={target}{mode}"))
    }
}

/// Reads a task's mount, and checks it against the worker's list.
///
/// Only a listed path itself can be mounted. The engine resolves the path again when it starts the
/// container. By then, another container could have replaced a path below it with a symbolic link.
pub(super) fn mount(text: &str, listed: &[PathBuf], hidden: &Protected) -> Result<Mount, String> {
    let (source, target, is_read_only) = match text.split(':').collect::<Vec<_>>()[..] {
        [source, target] | [source, target, "rw"] => (Path::new(source), target, false),
        [source, target, "ro"] => (Path::new(source), target, true),
        _ => return Err(format!("invalid mount {text:?}: use HOST_PATH:CONTAINER_PATH[:ro]")),
    };
    let refused = |reason: &str| format!("cannot mount {}: {reason}", source.display());
    let inside = Path::new(target);
    if !source.is_absolute() || !inside.is_absolute() {
        return Err(refused("both paths must be absolute"));
    }
    if inside.starts_with(TASK_ROOT) || inside.components().any(|it| it == Component::ParentDir) {
        return Err(refused("the path in the container must not contain `..` or be in /quorate"));
    }
    let listed: Vec<(&Path, bool)> = listed.iter().map(|entry| entry_of(entry)).collect();
    let modes = listed.iter().filter(|(path, _)| *path == source);
    let Some(may_write) = modes.map(|(_, may_write)| *may_write).max() else {
        return Err(refused(&match listed.iter().find(|(path, _)| source.starts_with(path)) {
            Some((path, _)) => format!(
                "this worker allows {}, but not the paths below it; mount that directory",
                path.display()
            ),
            None => format!(
                "this worker does not allow it; start the worker with --container-mount {}, or \
                 select another worker with `runs_on`",
                source.display()
            ),
        }));
    };
    if !may_write && !is_read_only {
        return Err(refused("this worker allows it only read-only; add `:ro`"));
    }
    let resolved = fs::canonicalize(source).map_err(|error| refused(&error.to_string()))?;
    let above = source.ancestors().skip(1).filter_map(|folder| fs::canonicalize(folder).ok());
    let above: Vec<PathBuf> = above.chain(resolved.parent().map(Path::to_owned)).collect();
    for (outer, _) in listed.iter().filter(|(_, may_write)| *may_write) {
        if fs::canonicalize(outer).is_ok_and(|it| above.iter().any(|up| up.starts_with(&it))) {
            let outer = outer.display();
            return Err(refused(&format!("it lies in {outer}, which containers can change")));
        }
    }
    hidden.check_mount(&resolved).map_err(|error| refused(&error.to_string()))?;
    Ok(Mount { source: resolved, target: target.to_owned(), is_read_only })
}

/// Splits an entry of the worker's list into its path and whether containers may write to it.
fn entry_of(entry: &Path) -> (&Path, bool) {
    let read_only = entry.to_str().and_then(|text| text.strip_suffix(":ro"));
    read_only.map_or((entry, true), |path| (Path::new(path), false))
}

/// Rejects anything but the name of an image in a registry or in the engine's store.
pub(super) fn check_image(image: &str) -> Result<(), String> {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || "._-/:@".contains(c);
    let is_name = image.starts_with(|c: char| c.is_ascii_alphanumeric())
        && image.chars().all(is_allowed)
        && !image.contains(":/")
        && !image.split_once(':').is_some_and(|(prefix, _)| TRANSPORTS.contains(&prefix));
    if is_name {
        return Ok(());
    }
    Err(format!("{image:?} is not an image name; use [REGISTRY/]NAME[:TAG], such as alpine:3"))
}

/// The error for a setting that needs `--container-privileged`.
pub(super) fn needs_privileges(setting: &str) -> String {
    format!(
        "this worker does not allow {setting}; start it with --container-privileged, or select \
         another worker with `runs_on`"
    )
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn only_listed_paths_are_mounted() {
        let dir = tempfile::tempdir().unwrap();
        let root = dir.path().canonicalize().unwrap();
        for folder in ["data/inner", "reference", "other"] {
            fs::create_dir_all(root.join(folder)).unwrap();
        }
        symlink("other", root.join("current")).unwrap();
        symlink("../other", root.join("data/link")).unwrap();
        let listed = ["data", "reference:ro", "current", "data/link"].map(|path| root.join(path));
        let mount = |text: &str| {
            mount(&format!("{}/{text}", root.display()), &listed, &Protected::default())
        };
        assert!(!mount("data/:/data").unwrap().is_read_only);
        assert!(mount("reference:/data:ro").unwrap().flag().unwrap().ends_with(",readonly"));
        assert_eq!(mount("current:/data").unwrap().source, root.join("other"));
        for (text, reason) in [
            ("other:/data", "--container-mount"),
            ("data/inner:/data", "not the paths below it"),
            ("data/../other:/data", "not the paths below it"),
            ("data/link:/data", "which containers can change"),
            ("reference:/data", "add `:ro`"),
            ("data:/quorate/work", "/quorate"),
            ("data:data", "absolute"),
            ("data:/data:z", "invalid mount"),
        ] {
            assert!(mount(text).unwrap_err().contains(reason), "{text}");
        }
        assert!(mount("data:/data,source=/").unwrap().flag().unwrap_err().contains("comma"));
    }

    #[test]
    fn image_cannot_name_a_host_path_or_a_flag() {
        for image in ["alpine:3", "docker:27", "localhost:5000/a/b_c@sha256:0a"] {
            assert_eq!(check_image(image), Ok(()), "{image}");
        }
        for image in ["", "-v", "dir:data", "oci-archive:/a", "docker://a", "/a", "a b"] {
            assert!(check_image(image).is_err(), "{image}");
        }
    }
}
