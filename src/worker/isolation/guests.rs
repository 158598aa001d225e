//! The folders of [guest](super::boundaries) namespaces.
//!
//! ```text
//! namespaces/<name>@<creation index>[@<user>]
//! ├── home    HOME, and with it the caches of most tools
//! ├── tmp     TMPDIR, also mounted at /tmp
//! └── venvs   Python environments
//! ```
//! The index keeps a namespace from inheriting the files of a deleted one with the same name.

use std::collections::BTreeMap;
use std::fs::{self, DirBuilder};
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _, lchown};
use std::path::{Path, PathBuf};
use std::{env, io};

use quorate_model::{LogIndex, Namespace};
use quorate_runtime::protocol::project::Project;

use super::{Boundaries, Policy};
use crate::error::{Refusal, StartError};
use crate::keeper::View;
use crate::sys::{self, Account};

pub(crate) const NAMESPACES: &str = "namespaces";
pub(crate) const GUEST_HOME: &str = "home";
pub(crate) const GUEST_TEMPORARY: &str = "tmp";

/// A namespace, and the entry that created it.
pub(crate) type Owner = (Namespace, LogIndex);

/// Reads the name of a guest's folder.
pub(crate) fn owner_of(folder: &str) -> Option<Owner> {
    let mut parts = folder.split('@');
    Some((parts.next()?.parse().ok()?, LogIndex(parts.next()?.parse().ok()?)))
}

/// Sets up the tasks of guests.
#[derive(Debug)]
pub(super) struct Guests {
    root: PathBuf,
    /// The programs that stay readable in hidden folders. None lies inside another.
    readable: Vec<PathBuf>,
    /// The worker's `PATH` without hidden folders.
    path: Option<String>,
    /// The home of the worker's user in the user database.
    account_home: Option<PathBuf>,
}

impl Guests {
    /// Checks the settings about namespaces. `dir` is the canonical worker directory.
    pub(super) fn new(policy: &Policy, dir: &Path, all: &Boundaries) -> Result<Self, StartError> {
        let trusted = policy.trusted.iter().filter(|name| *name != super::EVERY_NAMESPACE);
        let mapped = policy.namespace_users.keys().map(|name| ("--namespace-user", name));
        for (flag, name) in trusted.map(|name| ("--trust-namespace", name)).chain(mapped) {
            name.parse::<Namespace>()
                .map_err(|error| StartError::Setting(flag, name.clone(), error.to_string()))?;
        }
        let mut readable = Vec::from_iter(env::current_exe().ok());
        for path in &policy.exposed {
            readable.push(check_exposed(path, all).map_err(|error| {
                StartError::Setting("--expose", path.display().to_string(), error.to_string())
            })?);
        }
        let hidden = all.of_guests().locate();
        let hidden = hidden.map_err(|error| StartError::Directory(dir.to_owned(), error))?;
        let is_hidden = |path: &Path| hidden.iter().any(|it| path.starts_with(it.path()));
        readable.retain(|path| is_hidden(path));
        readable.sort();
        readable.dedup_by(|inner, outer| inner.starts_with(outer));
        let is_usable = |folder: &&str| {
            let real = fs::canonicalize(folder).unwrap_or_default();
            !is_hidden(&real) || readable.iter().any(|path| real.starts_with(path))
        };
        let path = env::var("PATH").ok();
        let path = path.map(|path| path.split(':').filter(is_usable).collect::<Vec<_>>().join(":"));
        let account_home = sys::own_home().and_then(|home| fs::canonicalize(home).ok());
        Ok(Self { root: dir.join(NAMESPACES), readable, path, account_home })
    }

    /// Creates a guest's folder, and points `env` at it. Returns the folder and its mounts.
    pub(super) fn admit(
        &self,
        namespace: &Namespace,
        project: &Project,
        user: Option<&Account>,
        env: &mut BTreeMap<String, String>,
    ) -> Result<(PathBuf, View), Refusal> {
        let suffix = project.user.as_ref().map(|user| format!("@{user}")).unwrap_or_default();
        let folder = self.root.join(format!("{namespace}@{}{suffix}", *project.namespace_index));
        let (home, temporary) = (folder.join(GUEST_HOME), folder.join(GUEST_TEMPORARY));
        provide(&folder, user)?;
        for (variable, path) in [("HOME", &home), ("TMPDIR", &temporary)] {
            match provide(path, user) {
                Ok(()) => {}
                Err(error) if error.kind() == io::ErrorKind::StorageFull => {
                    return Err(error.into());
                }
                // The guest's tasks can cause this, so it must not pause the whole worker.
                Err(error) => return Err(format!("cannot create {path:?}: {error}").into()),
            }
            env.entry(variable.to_owned()).or_insert_with(|| path.to_string_lossy().into_owned());
        }
        // Java ignores both variables, and `spark-submit` writes to both folders.
        env.entry("SPARK_SUBMIT_OPTS".to_owned()).or_insert_with(|| {
            format!(
                "-Duser.home=\"{}\" -Djava.io.tmpdir=\"{}\"",
                home.display(),
                temporary.display()
            )
        });
        if let Some(path) = &self.path {
            env.entry("PATH".to_owned()).or_insert_with(|| path.clone());
        }
        let account_home = match user {
            Some(user) => fs::canonicalize(&user.home).ok(),
            None => self.account_home.clone(),
        };
        let view = View {
            readable: self.readable.iter().filter(|path| path.exists()).cloned().collect(),
            temporary: Some(temporary),
            link: account_home.map(|account| (account.join(".ssh"), home.join(".ssh"))),
        };
        Ok((folder, view))
    }
}

/// Resolves a path of `--expose`, unless it would reveal the node's files or a whole home.
fn check_exposed(path: &Path, all: &Boundaries) -> io::Result<PathBuf> {
    let real = fs::canonicalize(path)?;
    all.protected(&Namespace::default()).check_mount(&real)?;
    all.of_guests().check_contents(&real).map(|()| real)
}

/// Creates a private folder. A task may have put a link in its place, which is never followed.
fn provide(folder: &Path, user: Option<&Account>) -> io::Result<()> {
    match fs::symlink_metadata(folder) {
        Ok(found) if !found.is_dir() => fs::remove_file(folder)?,
        Ok(found) if user.is_none_or(|user| user.uid == found.uid()) => return Ok(()),
        Ok(_) | Err(_) => {}
    }
    DirBuilder::new().recursive(true).mode(0o700).create(folder)?;
    user.map_or(Ok(()), |user| lchown(folder, Some(user.uid), Some(user.gid)))
}
