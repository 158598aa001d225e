//! A model of how DolphinScheduler runs a shell task, written from the source of its master and
//! worker. It shares no code with the importer.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::{Command, Stdio};

/// The logical date of all runs, and the times that the scripts use.
pub(super) const DATE: &str = "2025-03-01T02:00";
const TIMES: [(&str, &str); 2] = [("$[yyyyMMdd]", "20250301"), ("$[yyyy-MM-dd-1]", "2025-02-28")];

pub(super) type Release = (u8, u8, u8);

/// The worker group and the environment of a run or a task. No environment is -1.
#[derive(Clone, Copy, Debug)]
pub(super) struct Placement {
    pub(super) group: &'static str,
    pub(super) environment: i64,
}

impl Placement {
    /// The placement that the master gives to a task in this run.
    pub(super) fn of_task(self, task: Self, release: Release) -> Self {
        let is_moved = self.group != "default" && task.group == "default";
        let follows = if release >= (3, 2, 2) { task.environment == -1 } else { is_moved };
        Self {
            group: if is_moved { self.group } else { task.group },
            environment: if follows { self.environment } else { task.environment },
        }
    }

    /// The placement of the run that a sub-workflow task starts.
    pub(super) fn of_child(self, task: Self, release: Release) -> Self {
        if release >= (3, 3, 0) { self } else { self.of_task(task, release) }
    }
}

/// Replaces the known names, also inside their values, and then the times.
fn fill(text: &str, params: &BTreeMap<&str, &str>) -> String {
    let mut text = text.to_owned();
    for _ in 0..params.len() {
        for (name, value) in params {
            text = text.replace(&format!("${{{name}}}"), value);
        }
    }
    TIMES.iter().fold(text, |text, (time, value)| text.replace(time, value))
}

fn write(path: &Path, text: &str, mode: u32) {
    fs::create_dir_all(path.parent().unwrap()).unwrap();
    fs::write(path, text).unwrap();
    fs::set_permissions(path, fs::Permissions::from_mode(mode)).unwrap();
}

/// Runs a task in a new folder, and returns whether it succeeded.
pub(super) fn run(
    release: Release,
    (environment, script): (&str, &str),
    resources: &[(&str, &str)],
    params: &BTreeMap<&str, &str>,
) -> bool {
    let folder = tempfile::tempdir().unwrap();
    for (path, text) in resources {
        write(&folder.path().join(path), text, if release >= (3, 2, 1) { 0o755 } else { 0o644 });
    }
    let mut body = fill(&script.replace("\r\n", "\n"), params);
    if release < (3, 2, 0) {
        let node = folder.path().join("1_1_node.sh");
        write(&node, &body, 0o755);
        body = node.display().to_string();
    }
    let file = folder.path().join("1_1.sh");
    let header = "#!/bin/bash\nBASEDIR=$(cd `dirname $0`; pwd)\ncd $BASEDIR";
    write(&file, &format!("{header}\n{environment}\n{body}"), 0o755);
    let mut bash = Command::new("bash");
    bash.arg(file).current_dir(&folder).env_clear().env("LANG", "C.UTF-8");
    bash.env("PATH", std::env::var_os("PATH").unwrap());
    bash.stdin(Stdio::null()).output().unwrap().status.success()
}
