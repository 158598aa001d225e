//! Access to the cgroup filesystem. Tests replace it with a folder that follows the kernel's rules.

use std::fmt::Debug;
use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

use super::super::super::sys;

/// The operations whose effect is the kernel's work. Files are read directly.
pub(super) trait Cgroupfs: Debug {
    fn create(&self, cgroup: &Path) -> io::Result<()>;
    fn remove(&self, cgroup: &Path) -> io::Result<()>;
    fn write(&self, cgroup: &Path, file: &str, value: &str) -> io::Result<()>;
    fn has_swap(&self) -> bool;
    /// Whether systemd has delegated the cgroup. `None` if that is unknown.
    fn is_delegated(&self, cgroup: &Path) -> Option<bool>;
    /// Whether a process is Quorate or one of its descendants.
    fn is_own_process(&self, pid: &str) -> bool;
}

/// The real filesystem.
#[derive(Debug)]
pub(super) struct Kernel;

/// How many ancestors of a process are examined.
const ANCESTORS_MAX: usize = 256;

impl Cgroupfs for Kernel {
    fn create(&self, cgroup: &Path) -> io::Result<()> {
        fs::create_dir(cgroup).map_err(|error| failed("create", cgroup, &error))
    }

    fn remove(&self, cgroup: &Path) -> io::Result<()> {
        fs::remove_dir(cgroup)
    }

    fn write(&self, cgroup: &Path, file: &str, value: &str) -> io::Result<()> {
        let path = cgroup.join(file);
        let file = File::options().write(true).open(&path);
        file.and_then(|mut file| file.write_all(value.as_bytes()))
            .map_err(|error| failed("write", &path, &error))
    }

    fn has_swap(&self) -> bool {
        // The first line is a heading.
        fs::read_to_string("/proc/swaps").is_ok_and(|swaps| swaps.lines().count() > 1)
    }

    fn is_delegated(&self, cgroup: &Path) -> Option<bool> {
        if sys::is_marked_delegated(cgroup) {
            return Some(true);
        }
        // Root can write to any cgroup, so only the mark tells. Other users get a permission error.
        let is_unit = cgroup.extension().is_some_and(|kind| kind == "service" || kind == "scope");
        let has_systemd = Path::new("/run/systemd/system").exists();
        (is_unit && has_systemd && sys::user_and_group().0 == 0).then_some(false)
    }

    fn is_own_process(&self, pid: &str) -> bool {
        let mut pid = pid.to_owned();
        for _ in 0..ANCESTORS_MAX {
            let Ok(stat) = fs::read(format!("/proc/{pid}/stat")) else {
                // A process that has just exited is in nobody's way.
                return pid != "0";
            };
            let line = fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
            let program = line.split(|&byte| byte == 0).next().unwrap_or_default();
            let name = program.rsplit(|&byte| byte == b'/').next().unwrap_or_default();
            if name.starts_with(b"quorate") {
                return true;
            }
            // The state and the parent follow the name, which may contain any character.
            let stat = String::from_utf8_lossy(&stat);
            let parent = stat.rsplit_once(") ").and_then(|(_, fields)| fields.split(' ').nth(1));
            parent.unwrap_or("0").clone_into(&mut pid);
        }
        false
    }
}

/// Adds the path to an error, and keeps its kind.
pub(super) fn failed(verb: &str, path: &Path, error: &io::Error) -> io::Error {
    io::Error::new(error.kind(), format!("cannot {verb} {}: {error}", path.display()))
}

/// Reads a list of controllers or processes. A missing file is an empty list.
pub(super) fn list(cgroup: &Path, file: &str) -> Vec<String> {
    let text = fs::read_to_string(cgroup.join(file)).unwrap_or_default();
    text.split_ascii_whitespace().map(str::to_owned).collect()
}

/// Returns the child cgroups.
pub(super) fn children(cgroup: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    let entries = fs::read_dir(cgroup).into_iter().flatten().flatten();
    entries
        .filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir()))
        .map(|entry| entry.path())
}
