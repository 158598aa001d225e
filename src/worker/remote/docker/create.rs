//! Builds the command that creates a task's container, and prepares the files that it mounts.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Component, Path, PathBuf};

use quorate_model::workflow::Limits;
use serde::Deserialize;

use super::access::Mount;
use crate::remote::script;
use crate::workspace::Workspace;

/// The task's directory in the container.
pub(crate) const WORK: &str = "/quorate/work";

/// The outputs file in the container.
const OUTPUT: &str = "/quorate/output";

/// The script of `run` in the container.
const SCRIPT: &str = "/quorate/script";

/// The wrapper of that script in the container.
const INIT: &str = "/quorate/init";

/// The task's parameters.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct Params {
    pub(super) image: String,
    pub(super) pull: Pull,
    pub(super) entrypoint: Option<Vec<String>>,
    pub(super) command: Vec<String>,
    pub(super) run: Option<String>,
    /// Whether `run` gets the shell and the stop signal of a `run` task.
    pub(super) strict: bool,
    pub(super) workdir: Option<String>,
    pub(super) mounts: Vec<String>,
    pub(super) user: Option<String>,
    pub(super) network: Option<String>,
    pub(super) privileged: bool,
    /// The workflow's folder in the task's directory, unless that is the directory itself.
    #[serde(skip)]
    pub(super) folder: Option<String>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Pull {
    #[default]
    Missing,
    Always,
    Never,
}

/// The defaults of an image.
#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct ImageConfig {
    entrypoint: Option<Vec<String>>,
    cmd: Option<Vec<String>>,
    pub(super) stop_signal: Option<String>,
}

/// A container's environment. It may contain secrets, so it does not implement `Debug`.
///
/// An env file cannot hold a line break. The other way to keep a value off the command line is the
/// container program's own environment, where a name such as `DOCKER_HOST` would change what that
/// program does. Such values therefore travel under numbered names, and a shell in the container
/// renames them before it executes the command.
pub(super) struct Variables {
    /// The text of the env file.
    pub(super) file: String,
    /// The numbered variables.
    pub(super) numbered: Vec<(String, String)>,
    /// The script that renames them.
    renames: String,
}

impl Variables {
    /// The names must be shell identifiers.
    pub(super) fn new(env: &BTreeMap<String, String>, params: &Params) -> Self {
        let (mut file, mut numbered, mut renames) = (String::new(), Vec::new(), String::new());
        for (name, value) in env {
            if value.contains(['\n', '\r']) {
                let alias = format!("QUORATE_VALUE_{}", numbered.len());
                let _ = write!(renames, "export {name}=\"${{{alias}?}}\"; unset {alias}; ");
                numbered.push((alias, value.clone()));
            } else {
                let _ = writeln!(file, "{name}={value}");
            }
        }
        let _ =
            writeln!(file, "QUORATE_OUTPUT={OUTPUT}\nQUORATE_PROJECT_DIR={}", params.project_dir());
        Self { file, numbered, renames }
    }
}

impl Params {
    /// Returns the workflow's folder in the container.
    fn project_dir(&self) -> String {
        self.folder.as_ref().map_or_else(|| WORK.to_owned(), |folder| format!("{WORK}/{folder}"))
    }

    /// Returns the flags that follow from the task's own settings.
    pub(super) fn flags(&self, limits: Limits) -> Vec<String> {
        let is_own_command =
            self.entrypoint.is_none() && self.command.is_empty() && self.run.is_none();
        let workdir = match &self.workdir {
            Some(folder) => {
                Some(Path::new(&self.project_dir()).join(folder).to_string_lossy().into_owned())
            }
            None => (!is_own_command).then(|| self.project_dir()),
        };
        let memory = limits.memory_bytes.map(|bytes| bytes.to_string());
        // Docker refuses a `--cpus` above the number of cores, but accepts the same as a quota.
        let quota = limits.cpu_millis.map(|millis| format!("{millis}00"));
        // The processes of the wrapper do not count against the task.
        let own = if self.run.is_some() { 3 } else { 0 };
        let values = [
            ("workdir", workdir),
            ("user", self.user.clone()),
            ("network", self.network.clone()),
            ("memory", memory.clone()),
            ("memory-swap", memory),
            ("cpu-period", quota.as_ref().map(|_| "100000".to_owned())),
            ("cpu-quota", quota),
            ("pids-limit", limits.pids.map(|pids| pids.saturating_add(own).to_string())),
        ];
        let set =
            values.into_iter().filter_map(|(flag, value)| Some(format!("--{flag}={}", value?)));
        // A device file in the task's directory would be a device on the host too.
        let rights: &[&str] = if self.privileged {
            &["--privileged"]
        } else {
            &["--cap-drop=MKNOD", "--security-opt=no-new-privileges"]
        };
        set.chain(rights.iter().map(|flag| (*flag).to_owned())).collect()
    }

    /// Returns the last arguments: the environment, the entrypoint, the image and the command.
    pub(super) fn words(
        &self,
        job: &str,
        variables: &Variables,
        image: &ImageConfig,
    ) -> Result<Vec<String>, String> {
        let shell = if self.strict { "strict" } else { "plain" };
        let mut whole = match (&self.run, &self.entrypoint) {
            (Some(_), _) => {
                Some(["/bin/sh", INIT, job, shell, "mounted", SCRIPT].map(str::to_owned).to_vec())
            }
            (None, Some(entrypoint)) => Some([&entrypoint[..], &self.command[..]].concat()),
            (None, None) => None,
        };
        let missing = || "the container has no command; set `command` or `run`".to_owned();
        if !variables.numbered.is_empty() {
            let inner = whole.unwrap_or_else(|| {
                let command =
                    Some(&self.command).filter(|it| !it.is_empty()).or(image.cmd.as_ref());
                image.entrypoint.iter().chain(command).flatten().cloned().collect()
            });
            inner.first().ok_or_else(missing)?;
            let script = format!("{}exec \"$@\"", variables.renames);
            let shell = ["/bin/sh", "-c", &script, "sh"].map(str::to_owned);
            whole = Some([&shell[..], &inner[..]].concat());
        }
        let mut words = vec!["--env-file=/dev/stdin".to_owned()];
        words.extend(variables.numbered.iter().map(|(alias, _)| format!("--env={alias}")));
        let command = match &whole {
            Some(whole) => {
                let (program, arguments) = whole.split_first().ok_or_else(missing)?;
                words.push(format!("--entrypoint={program}"));
                arguments
            }
            None => &self.command[..],
        };
        words.extend(["--".to_owned(), self.image.clone()]);
        words.extend_from_slice(command);
        Ok(words)
    }
}

/// Prepares the task's files for a container that may run as any user, and returns their mounts.
///
/// The outputs file is a mount of its own, so the container cannot replace it with a link.
pub(super) fn share(workspace: &Workspace, params: &Params) -> io::Result<Vec<Mount>> {
    fs::set_permissions(workspace.directory(), Permissions::from_mode(0o700))?;
    let mount = |source, target: &str, is_read_only| Mount {
        source,
        target: target.to_owned(),
        is_read_only,
    };
    let mut mounts = vec![mount(workspace.work(), WORK, false)];
    fs::write(workspace.output(), "")?;
    mounts.push(mount(workspace.output(), OUTPUT, false));
    if let Some(script) = &params.run {
        fs::write(workspace.script(), script)?;
        mounts.push(mount(workspace.script(), SCRIPT, true));
        let init = workspace.directory().join("init");
        fs::write(&init, script::wrapper())?;
        mounts.push(mount(init, INIT, true));
    }
    if let Some(workdir) = &params.workdir {
        create_workdir(workspace.work(), &Path::new(&params.project_dir()).join(workdir))?;
    }
    let mut left: Vec<_> = mounts.iter().map(|mount| mount.source.clone()).collect();
    while let Some(path) = left.pop() {
        let found = fs::symlink_metadata(&path)?;
        if found.is_symlink() {
            continue;
        }
        let owner = found.permissions().mode() & 0o100 | 0o600;
        fs::set_permissions(&path, Permissions::from_mode(owner | owner >> 3 | owner >> 6))?;
        if found.is_dir() {
            keep_new_files_open(&path);
            for entry in fs::read_dir(&path)? {
                left.push(entry?.path());
            }
        }
    }
    Ok(mounts)
}

/// Creates a working directory that lies in the task's directory, without following links. Docker
/// would create it for root only, and Podman not at all.
fn create_workdir(mut folder: PathBuf, workdir: &Path) -> io::Result<()> {
    for part in workdir.strip_prefix(WORK).into_iter().flat_map(Path::components) {
        folder.push(part);
        if part == Component::ParentDir || folder.is_symlink() {
            break;
        }
        fs::create_dir_all(&folder)?;
    }
    Ok(())
}

/// Gives a directory a default ACL, which overrides the umask. A worker that is not root can then
/// save and remove the files that another user creates in the container.
fn keep_new_files_open(directory: &Path) {
    /// The kernel's encoding: version 2, then all rights for the owner, the group and others.
    const ACL: [u8; 28] = [
        2, 0, 0, 0, 0x01, 0, 7, 0, 255, 255, 255, 255, 0x04, 0, 7, 0, 255, 255, 255, 255, 0x20, 0,
        7, 0, 255, 255, 255, 255,
    ];
    if !rustix::process::geteuid().is_root() {
        let flags = rustix::fs::XattrFlags::empty();
        // Without ACLs, the task needs `user`. Saving an artifact then reports the error.
        let _ = rustix::fs::setxattr(directory, "system.posix_acl_default", &ACL, flags);
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn words(params: &Value, env: &[(&str, &str)]) -> Result<String, String> {
        let env = env.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
        let image = ImageConfig::deserialize(json!({"Entrypoint": ["init"], "Cmd": ["serve"]}));
        let params = Params::deserialize(params).unwrap();
        Ok(params.words("job", &Variables::new(&env.collect(), &params), &image.unwrap())?[1..]
            .join(" "))
    }

    #[test]
    fn command_follows_the_entrypoint() {
        for (params, expected) in [
            (json!({"image": "i"}), "-- i"),
            (json!({"image": "i", "command": ["a"]}), "-- i a"),
            (
                json!({"image": "i", "entrypoint": ["e", "f"], "command": ["a"]}),
                "--entrypoint=e -- i f a",
            ),
            (json!({"image": "i", "entrypoint": [], "command": ["a"]}), "--entrypoint=a -- i"),
        ] {
            assert_eq!(words(&params, &[("A", "1")]).unwrap(), expected);
        }
        assert!(words(&json!({"image": "i", "entrypoint": []}), &[]).is_err());
    }

    #[test]
    fn multi_line_value_is_renamed_before_the_image_command() {
        let env = [("DOCKER_HOST", "first\nsecond")];
        let own = words(&json!({"image": "i"}), &env).unwrap();
        assert!(own.starts_with("--env=QUORATE_VALUE_0 --entrypoint=/bin/sh -- i -c export "));
        assert!(own.ends_with(" sh init serve") && !own.contains("first"), "{own}");
        let given = words(&json!({"image": "i", "command": ["a"]}), &env).unwrap();
        assert!(given.ends_with(" sh init a"), "{given}");
    }

    #[test]
    fn limits_become_flags() {
        let limits = Limits { memory_bytes: Some(1 << 30), cpu_millis: Some(1_050), pids: Some(9) };
        let expected = "--memory=1073741824 --memory-swap=1073741824 --cpu-period=100000 \
                        --cpu-quota=105000 --pids-limit=9";
        assert!(Params::default().flags(limits).join(" ").starts_with(expected));
    }
}
