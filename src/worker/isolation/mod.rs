//! Decides how each task is isolated from the node. The [`keeper`](super::keeper) enforces it.

mod boundaries;
mod guests;
mod protected;

use std::collections::BTreeMap;
use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, chown};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::SystemTime;

use quorate_model::{LogIndex, Namespace, TaskId};
use quorate_runtime::protocol::project::Project;
use quorate_wire::view::Isolation;

use super::keeper::{Abilities, Confinement, View};
use super::sys::{self, Account};
use crate::error::{Refusal, StartError};
use crate::workspace::{VENVS, Workspace, venvs_of};

pub use boundaries::{Boundaries, EVERY_NAMESPACE};
use guests::Guests;
pub(crate) use guests::{GUEST_HOME, GUEST_TEMPORARY, NAMESPACES, Owner, owner_of};
pub(crate) use protected::{CheckedPath, Protected};

/// The subdirectory of the worker directory that serves as `HOME` if the real one is hidden.
const HOME: &str = "home";

/// A worker's isolation settings.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Policy {
    /// The preferred mode. A weaker one is used if the machine lacks it.
    pub wanted: Isolation,
    /// The files and directories to hide, besides the worker directory.
    pub hidden: Vec<PathBuf>,
    /// The users that a task may name in `user`.
    pub users: Vec<String>,
    /// Whether every task runs as the worker's user, whatever its `user`. A local run sets this.
    pub ignores_users: bool,
    /// The namespaces that may use the worker's home and credentials, as `default` does.
    pub trusted: Vec<String>,
    /// The user that runs the tasks of each namespace, if it is not the worker's.
    pub namespace_users: BTreeMap<String, String>,
    /// The paths in the worker's home that every namespace may read.
    pub exposed: Vec<PathBuf>,
    /// The worker's kubeconfig, if a setting names it.
    pub kubeconfig: Option<PathBuf>,
    /// A directory of virtual environments that outlives the worker's. A local run sets this.
    pub venvs: Option<PathBuf>,
}

impl Policy {
    /// Creates a policy. Without a mode, it asks for the strongest.
    pub fn new(wanted: Option<Isolation>, hidden: Vec<PathBuf>, users: Vec<String>) -> Self {
        Self {
            wanted: wanted.unwrap_or(Isolation::Namespace),
            hidden,
            users,
            ignores_users: false,
            trusted: Vec::new(),
            namespace_users: BTreeMap::new(),
            exposed: Vec::new(),
            kubeconfig: None,
            venvs: None,
        }
    }
}

impl Default for Policy {
    fn default() -> Self {
        Self::new(None, Vec::new(), Vec::new())
    }
}

/// How one attempt is isolated.
pub(super) struct Isolated {
    pub(super) confinement: Option<Confinement>,
    pub(super) view: View,
    /// The directory of its virtual environments.
    pub(super) venvs: PathBuf,
}

/// Applies a [`Policy`] to the attempts of a worker.
#[derive(Debug)]
pub(crate) struct Isolator {
    /// The canonical worker directory.
    dir: PathBuf,
    venvs: PathBuf,
    wanted: Isolation,
    pub(crate) boundaries: Arc<Boundaries>,
    guests: Guests,
    /// The users that a task outside a guest namespace may name.
    task_users: Vec<String>,
    /// The accounts of those users and of namespaces. `None` if `user` is ignored.
    users: Option<BTreeMap<String, Account>>,
    /// This executable, if it lies in the data directory.
    program: Option<PathBuf>,
    is_home_hidden: bool,
    /// Landlock would make the home or the temporary directory read-only.
    is_landlock_harmful: bool,
    /// The mode of new tasks, once a keeper is ready.
    in_force: Mutex<Option<Isolation>>,
    /// The attempt that last began in each workspace.
    occupants: Mutex<BTreeMap<u32, Occupant>>,
}

/// An attempt in a workspace.
#[derive(Clone, Debug)]
pub(crate) struct Occupant {
    pub(crate) owner: Owner,
    pub(crate) began: SystemTime,
    pub(crate) workspace: PathBuf,
    /// `None` for a program of a remote job.
    pub(crate) task: Option<TaskId>,
}

impl Isolator {
    /// Creates the isolator of the canonical worker directory `dir`.
    ///
    /// # Errors
    ///
    /// If an allowed user does not exist, or this worker cannot switch users.
    pub(super) fn new(policy: &Policy, dir: &Path) -> Result<Self, StartError> {
        let failed = |error| StartError::Directory(dir.to_owned(), error);
        let boundaries = Arc::new(Boundaries::new(policy, dir).map_err(failed)?);
        let protected = boundaries.protected(&Namespace::default());
        for path in &policy.hidden {
            let problem = match fs::metadata(path) {
                Ok(found) if protected::can_hide(&found) => continue,
                Ok(_) => "a pipe or device cannot be hidden from tasks",
                Err(_) => "a path to hide from tasks does not exist",
            };
            tracing::warn!(path = %path.display(), "{problem}");
        }
        let hidden = protected.locate().map_err(failed)?;
        let hidden = || hidden.iter().map(|hidden| hidden.path());
        let root = hidden().find(|path| dir.starts_with(path));
        let program = std::env::current_exe().ok();
        let program = program.filter(|path| root.is_some_and(|root| path.starts_with(root)));
        let home = std::env::var_os("HOME").and_then(|home| fs::canonicalize(home).ok());
        let is_home_hidden = home.iter().any(|home| hidden().any(|path| home.starts_with(path)));
        if is_home_hidden {
            let home = dir.join(HOME);
            let home = home.display();
            tracing::warn!(%home, "HOME is hidden from tasks, so they get another home directory");
        }
        Ok(Self {
            dir: dir.to_owned(),
            venvs: policy.venvs.clone().unwrap_or_else(|| dir.join(VENVS)),
            wanted: policy.wanted,
            users: (!policy.ignores_users).then(|| find_users(policy)).transpose()?,
            program,
            is_home_hidden,
            is_landlock_harmful: hidden().any(|it| is_landlock_harmful(it) && !holds_tokens(it)),
            guests: Guests::new(policy, dir, &boundaries)?,
            task_users: policy.users.clone(),
            boundaries,
            in_force: Mutex::default(),
            occupants: Mutex::default(),
        })
    }

    /// Returns the mode of new tasks, if it is known yet.
    pub(crate) fn in_force(&self) -> Option<Isolation> {
        *self.in_force.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the attempt that last began in each workspace, by the number of the workspace.
    pub(crate) fn occupants(&self) -> MutexGuard<'_, BTreeMap<u32, Occupant>> {
        self.occupants.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records which task uses a confined workspace.
    pub(crate) fn name_occupant(&self, workspace: &Workspace, task: TaskId) {
        self.occupants().entry(workspace.number()).and_modify(|it| it.task = Some(task));
    }

    /// Records what the keepers can do. `None` stands for a keeper of an older release.
    pub(super) fn set_abilities(&self, abilities: Option<Abilities>) {
        let mode = self.mode(abilities);
        let earlier = self.in_force.lock().unwrap_or_else(PoisonError::into_inner).replace(mode);
        if earlier == Some(mode) {
            return;
        }
        if mode == Isolation::Landlock {
            self.warn_of_paths_in_etc(abilities.is_some_and(|it| it.has_namespace));
        }
        if mode != Isolation::None || self.wanted == Isolation::None {
            return tracing::info!(isolation = mode.text(), "task isolation is set");
        }
        let reason = match abilities {
            None => "the keeper of an older release runs them until it is idle; drain the worker",
            Some(Abilities { has_landlock: true, .. }) => {
                "mount namespaces are not in use, and Landlock needs the data directory and the \
                 key files outside the home and temporary directories"
            }
            Some(_) => "this machine allows neither mount namespaces nor Landlock",
        };
        tracing::warn!("tasks are not isolated and can read this node's keys and data: {reason}");
    }

    fn warn_of_paths_in_etc(&self, can_mount: bool) {
        for path in self.boundaries.hidden_from(&Namespace::default()).unwrap_or_default() {
            if path.starts_with("/etc") && !(can_mount && path.is_dir()) {
                tracing::warn!(
                    path = %path.display(),
                    "Landlock hides this path, so a running task cannot read a file such as \
                     /etc/hosts after it is replaced; move the path out of /etc and leave a \
                     symbolic link, or allow user namespaces"
                );
            }
        }
    }

    fn mode(&self, abilities: Option<Abilities>) -> Isolation {
        strongest(self.wanted, abilities.unwrap_or_default(), self.is_landlock_harmful)
    }

    /// Returns how to isolate an attempt under a keeper with these abilities, and adds defaults to
    /// its `env`. Sets `project.user` to the attempt's user, or `None` for the worker's own.
    ///
    /// # Errors
    ///
    /// If the attempt may not or cannot run as its `user` here.
    pub(super) fn confine(
        &self,
        abilities: Option<Abilities>,
        namespace: &Namespace,
        workspace: &Workspace,
        project: &mut Project,
        env: &mut BTreeMap<String, String>,
    ) -> Result<Isolated, Refusal> {
        let mode = self.mode(abilities);
        if mode == Isolation::None && self.wanted != Isolation::None {
            let what = match abilities {
                Some(_) => "a worker that cannot isolate its tasks",
                None => {
                    "this worker until it is drained and replaces the keeper of an older release"
                }
            };
            self.boundaries.require_trust(namespace, what)?;
        }
        project.user = project.user.take().or_else(|| self.boundaries.user(namespace).cloned());
        let user = self.account(namespace, project.user.as_ref(), mode)?;
        project.user.take_if(|_| user.is_none());
        if let Some(name) = &project.user {
            for variable in ["USER", "LOGNAME"] {
                env.entry(variable.to_owned()).or_insert_with(|| name.clone());
            }
        }
        let occupant = Occupant {
            owner: (namespace.clone(), LogIndex(*project.namespace_index)),
            began: SystemTime::now(),
            workspace: workspace.directory().to_owned(),
            task: None,
        };
        self.occupants().insert(workspace.number(), occupant);
        let (mut shared, mut view) = (Vec::new(), View::default());
        let mut venvs = venvs_of(&self.venvs, project);
        if self.boundaries.is_guest(namespace) {
            let (folder, mounts) = self.guests.admit(namespace, project, user, env)?;
            (venvs, shared, view) = (folder.join(VENVS), vec![folder], mounts);
        } else if mode != Isolation::None {
            let stand_in = (self.is_home_hidden && user.is_none()).then(|| self.dir.join(HOME));
            if let Some(home) = user.map(|user| Path::new(&user.home)).or(stand_in.as_deref()) {
                env.entry("HOME".to_owned()).or_insert_with(|| home.display().to_string());
            }
            shared.extend(stand_in);
            let needs_venvs = project.requirements.is_some() && venvs.starts_with(&self.dir);
            shared.extend(needs_venvs.then(|| venvs.clone()));
            for folder in &shared {
                fs::create_dir_all(folder)?;
                user.iter().try_for_each(|user| chown(folder, Some(user.uid), Some(user.gid)))?;
            }
        }
        if mode == Isolation::None {
            return Ok(Isolated { confinement: None, view: View::default(), venvs });
        }
        let mut hidden = self.boundaries.protected(namespace).locate()?;
        if mode == Isolation::Landlock {
            hidden.retain(|it| !(holds_tokens(it.path()) && is_landlock_harmful(it.path())));
        }
        let workspace = workspace.directory().to_owned();
        let (program, user) = (self.program.clone(), user.cloned());
        let confinement = Some(Confinement { mode, hidden, workspace, shared, program, user });
        Ok(Isolated { confinement, view, venvs })
    }

    /// Returns the account for a task's `user`, or `None` for the worker's own.
    fn account(
        &self,
        namespace: &Namespace,
        name: Option<&String>,
        mode: Isolation,
    ) -> Result<Option<&Account>, String> {
        let Some((name, users)) = name.zip(self.users.as_ref()) else { return Ok(None) };
        let is_own = self.boundaries.user(namespace) == Some(name);
        if !is_own && self.boundaries.is_guest(namespace) {
            return Err(format!(
                "namespace {namespace} may not run tasks as user {name:?}; remove `user`, or \
                 start the worker with --namespace-user {namespace}={name}"
            ));
        }
        let Some(account) = users.get(name).filter(|_| is_own || self.task_users.contains(name))
        else {
            return Err(format!(
                "this worker does not allow user {name:?}; start it with --task-user {name}, or \
                 select another worker with `runs_on`"
            ));
        };
        if account.uid == sys::user_and_group().0 {
            return Ok(None);
        }
        if mode != Isolation::Namespace {
            return Err(format!(
                "cannot run as user {name:?}: that needs `namespace` isolation, and this worker \
                 has `{}`; see its log",
                mode.text()
            ));
        }
        Ok(Some(account))
    }
}

/// Returns the strongest mode up to `wanted` that a keeper can provide.
fn strongest(wanted: Isolation, abilities: Abilities, is_landlock_harmful: bool) -> Isolation {
    if wanted == Isolation::Namespace && abilities.has_namespace {
        Isolation::Namespace
    } else if wanted != Isolation::None && abilities.has_landlock && !is_landlock_harmful {
        Isolation::Landlock
    } else {
        Isolation::None
    }
}

/// Returns the mode that a worker would use by default with this data directory.
pub fn default_mode(abilities: Abilities, dir: &Path) -> Isolation {
    let dir = fs::canonicalize(dir).or_else(|_| std::path::absolute(dir));
    strongest(Isolation::Namespace, abilities, dir.is_ok_and(|dir| is_landlock_harmful(&dir)))
}

/// Whether a real path is the folder of the CLI's tokens. No worker gives up Landlock to hide it.
fn holds_tokens(path: &Path) -> bool {
    boundaries::saved_tokens().and_then(|it| fs::canonicalize(it).ok()).is_some_and(|it| it == path)
}

/// Returns whether hiding a path with Landlock would keep tasks from creating files in the home or
/// the temporary directory.
fn is_landlock_harmful(hidden: &Path) -> bool {
    let home = std::env::var_os("HOME").map(PathBuf::from);
    let needed = home.into_iter().chain([std::env::temp_dir(), "/tmp".into()]);
    let mut needed = needed.filter_map(|folder| fs::canonicalize(folder).ok());
    needed.any(|folder| folder.parent().is_some() && hidden != folder && hidden.starts_with(folder))
}

fn find_users(policy: &Policy) -> Result<BTreeMap<String, Account>, StartError> {
    let (own, _) = sys::user_and_group();
    let find = |name: &String| {
        let failed = |reason: &str| StartError::User(name.clone(), reason.to_owned());
        let found = Account::find(name).map_err(|error| failed(&error.to_string()))?;
        let account = found.ok_or_else(|| failed("there is no such user on this machine"))?;
        if account.uid != own && own != 0 {
            return Err(failed("only a worker that runs as root can switch users"));
        }
        if account.uid != own && policy.wanted != Isolation::Namespace {
            return Err(failed("switching users needs --isolation namespace"));
        }
        Ok((name.clone(), account))
    };
    policy.users.iter().chain(policy.namespace_users.values()).map(find).collect()
}

/// Takes all access to a data directory away from other users, or warns if that is not possible.
pub fn make_private(folder: &Path) {
    const STICKY: u32 = 0o1000;
    let tightened = fs::metadata(folder).and_then(|found| match found.mode() {
        mode if mode & 0o077 == 0 => Ok(()),
        // Other programs depend on a directory such as `/tmp`.
        mode if mode & STICKY != 0 => Err(io::Error::other("it is shared with other programs")),
        mode => fs::set_permissions(folder, Permissions::from_mode(mode & 0o7700)),
    });
    if let Err(error) = tightened {
        let folder = folder.display();
        tracing::warn!(%folder, %error, "other users can access the data directory; make it 0700");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn falls_back_to_the_strongest_mode_that_does_no_harm() {
        use Isolation::{Landlock, Namespace, None};
        let mode = |wanted, has_namespace, has_landlock, is_harmful| {
            strongest(
                wanted,
                Abilities { has_namespace, has_landlock, ..Abilities::default() },
                is_harmful,
            )
        };
        assert_eq!(mode(Namespace, true, true, true), Namespace);
        assert_eq!(mode(Namespace, false, true, false), Landlock);
        assert_eq!(mode(Namespace, false, true, true), None);
        assert_eq!(mode(Namespace, false, false, false), None);
        assert_eq!(mode(Landlock, true, true, false), Landlock);
        assert_eq!(mode(None, true, true, false), None);
        assert!(is_landlock_harmful(&fs::canonicalize("/tmp").unwrap().join("data")));
        assert!(!is_landlock_harmful(Path::new("/quorate-data")));
    }

    #[test]
    fn keeper_of_an_older_release_is_reported_as_not_isolating() {
        let dir = tempfile::tempdir().unwrap();
        let isolator = Isolator::new(&Policy::default(), dir.path()).unwrap();
        isolator.set_abilities(None);
        assert_eq!(isolator.in_force(), Some(Isolation::None));
    }

    #[test]
    fn data_directory_is_tightened_unless_it_is_shared() {
        let dir = tempfile::tempdir().unwrap();
        for (before, after) in [(0o755, 0o700), (0o770, 0o700), (0o1777, 0o1777)] {
            fs::set_permissions(dir.path(), Permissions::from_mode(before)).unwrap();
            make_private(dir.path());
            assert_eq!(fs::metadata(dir.path()).unwrap().mode() & 0o7777, after);
        }
    }
}
