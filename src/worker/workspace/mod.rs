//! Workspaces: a pool of reusable directories in which attempts run.
//!
//! ```text
//! workspaces/<number>, or lasting/workspaces/<number> for on_master_loss: continue
//! ├── work        the attempt's directory: empty at first, then its project files and inputs
//! ├── setup       the setup script, if any
//! ├── python      the spec of the virtual environment, if any
//! ├── script      the script, unless it is passed on the command line
//! ├── checkpoint  the state of the log capture; emptied after each attempt
//! ├── tables      the first rows of the task's data frames or query result
//! └── output      the task's outputs
//! ```
//! Most attempts leave no files, and then reuse needs no directory changes.
//!
//! A remote job has `workspaces/job-<name>` instead, which is not in the pool.

pub(crate) mod mid_line;
pub(crate) mod outputs;
mod printed;

use std::collections::BTreeSet;
use std::fs;
use std::io::{self, Write as _};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, fchown};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use quorate_model::workflow::OnMasterLoss;
use quorate_raft::platform;
use quorate_runtime::protocol::project::Project;

use crate::keeper::{self, JOB_PREFIX};

pub(crate) use directory::{AttemptDir, open_plain, run_directory};
pub(crate) use printed::Printed;
pub(crate) use quorate_runtime::output::directory;

use quorate_runtime::task::tables::TABLES;

/// The folder beside it in which the template `dbt` leaves its results and its manifest.
pub(crate) const DBT: &str = "dbt";

/// The subdirectory of the worker directory that holds the virtual environments.
pub(crate) const VENVS: &str = "venvs";

/// Returns the directory of a task's virtual environments. Each `user` has its own beside `venvs`.
pub(crate) fn venvs_of(venvs: &Path, project: &Project) -> PathBuf {
    project.user.as_ref().map_or_else(|| venvs.to_owned(), |user| venvs.with_extension(user))
}

/// All workspaces of a worker.
#[derive(Debug)]
pub(crate) struct Workspaces {
    /// The worker directory.
    directory: PathBuf,
    inner: Mutex<Inner>,
}

#[derive(Debug, Default)]
struct Inner {
    /// Clean and ready for reuse.
    free: Vec<Workspace>,
    /// In use or being cleaned.
    taken: BTreeSet<u32>,
}

/// The directory in which one attempt runs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Workspace {
    number: u32,
    directory: PathBuf,
    /// The state of the directory and of `work` when they were created, if it is known.
    original: Option<[Marks; 2]>,
}

/// The mode, the owner and the size of the extended attribute names of a directory. The mode
/// includes the file type, and a task with `user` becomes the owner.
type Marks = (u32, u32, usize);

impl Workspaces {
    /// Creates the pool in a worker directory, which need not exist yet. Existing contents are not
    /// trusted.
    pub(crate) fn new(directory: PathBuf) -> Self {
        Self { directory, inner: Mutex::default() }
    }

    /// Returns a workspace's path. Processes are identified by this path, so that each keeper kills
    /// only its own.
    fn place(&self, number: u32, on_master_loss: OnMasterLoss) -> PathBuf {
        let keeper = match on_master_loss {
            OnMasterLoss::Stop => self.directory.clone(),
            OnMasterLoss::Continue => self.directory.join(keeper::LASTING),
        };
        keeper.join(keeper::WORKSPACES).join(number.to_string())
    }

    /// Takes a clean workspace from the pool.
    pub(crate) fn take(self: &Arc<Self>, on_master_loss: OnMasterLoss) -> io::Result<Workspace> {
        loop {
            let mut inner = self.lock();
            let suits = |one: &Workspace| one.directory == self.place(one.number, on_master_loss);
            if let Some(found) = inner.free.iter().rposition(suits) {
                let workspace = inner.free.swap_remove(found);
                inner.taken.insert(workspace.number);
                return Ok(workspace);
            }
            let shelved: BTreeSet<u32> = inner.free.iter().map(|one| one.number).collect();
            let is_free = |number: &u32| !inner.taken.contains(number) && !shelved.contains(number);
            let number = (0..=u32::MAX).find(is_free).expect("there are fewer than 2^32 attempts");
            let directory = self.place(number, on_master_loss);
            let mut workspace = Workspace { number, directory, original: None };
            let is_made = workspace.make()?;
            inner.taken.insert(number);
            drop(inner);
            if is_made {
                return Ok(workspace);
            }
            // An earlier agent left files here, or something that cannot be removed.
            self.clean(workspace);
        }
    }

    /// Reserves a workspace that an adopted attempt is still using.
    pub(crate) fn inherit(&self, number: u32, on_master_loss: OnMasterLoss) -> Workspace {
        self.lock().taken.insert(number);
        let directory = self.place(number, on_master_loss);
        // The unknown original state forces the workspace to be recreated after use.
        Workspace { number, directory, original: None }
    }

    /// Returns the workspace of a remote job, without creating it.
    pub(crate) fn of_job(&self, name: &str) -> Workspace {
        let directory = self.directory.join(keeper::WORKSPACES).join(format!("{JOB_PREFIX}{name}"));
        Workspace { number: u32::MAX, directory, original: None }
    }

    /// Returns the names of the remote jobs that have a workspace.
    pub(crate) fn job_names(&self) -> Vec<String> {
        let entries = fs::read_dir(self.directory.join(keeper::WORKSPACES)).into_iter().flatten();
        let names = entries.flatten().filter_map(|entry| entry.file_name().into_string().ok());
        let mut names: Vec<String> =
            names.filter_map(|name| Some(name.strip_prefix(JOB_PREFIX)?.to_owned())).collect();
        names.sort_unstable();
        names
    }

    /// Returns the numbers of the workspaces that are in use or being cleaned.
    pub(crate) fn taken(&self) -> BTreeSet<u32> {
        self.lock().taken.clone()
    }

    /// Returns a workspace to the pool.
    pub(crate) fn put_back(self: &Arc<Self>, workspace: Workspace) {
        if workspace.is_clean() {
            self.shelve(workspace);
        } else {
            self.clean(workspace);
        }
    }

    /// Cleans a workspace in the background, since removing a large tree can be slow.
    fn clean(self: &Arc<Self>, mut workspace: Workspace) {
        let this = Arc::clone(self);
        let clean = platform::blocking(move || match workspace.renew() {
            Ok(()) => this.shelve(workspace),
            // The number stays reserved, so the workspace is never reused.
            Err(error) => {
                let path = workspace.directory.display();
                tracing::warn!(%path, %error, "cannot clean a workspace; it will not be reused");
            }
        });
        platform::spawn(clean);
    }

    fn shelve(&self, workspace: Workspace) {
        let mut inner = self.lock();
        inner.taken.remove(&workspace.number);
        inner.free.push(workspace);
    }

    fn lock(&self) -> MutexGuard<'_, Inner> {
        // Every change leaves the state consistent, so poisoning is harmless.
        self.inner.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Workspace {
    /// The file that holds the state of the log capture.
    pub(crate) fn checkpoint(&self) -> PathBuf {
        self.directory.join("checkpoint")
    }

    /// The directory with all of the workspace's files.
    pub(crate) fn directory(&self) -> &Path {
        &self.directory
    }

    /// The workspace's number in the pool.
    pub(crate) fn number(&self) -> u32 {
        self.number
    }

    /// The attempt's directory, which is its working directory unless it has a `workdir`.
    pub(crate) fn work(&self) -> PathBuf {
        self.directory.join("work")
    }

    /// The script file, used when the script is not passed on the command line.
    pub(crate) fn script(&self) -> PathBuf {
        self.directory.join("script")
    }

    /// The file from which the setup script is sourced.
    pub(crate) fn setup(&self) -> PathBuf {
        self.directory.join("setup")
    }

    /// The file that describes the virtual environment.
    pub(crate) fn python_spec(&self) -> PathBuf {
        self.directory.join("python")
    }

    /// The file to which the task writes its outputs.
    pub(crate) fn output(&self) -> PathBuf {
        self.directory.join("output")
    }

    /// The file in which the task describes its tables. The task finds it beside its outputs.
    pub(crate) fn tables(&self) -> PathBuf {
        self.directory.join(TABLES)
    }

    /// Replaces one of the workspace's files. An earlier program of a remote job may have left a
    /// symlink in its place, or may own the workspace.
    pub(crate) fn write(&self, file: &Path, bytes: impl AsRef<[u8]>) -> io::Result<()> {
        // If the removal fails, the creation fails too.
        let _ = fs::remove_file(file);
        let mut file = fs::File::create_new(file)?;
        let owner = fs::symlink_metadata(&self.directory)?;
        if owner.uid() != file.metadata()?.uid() {
            fchown(&file, Some(owner.uid()), Some(owner.gid()))?;
        }
        file.write_all(bytes.as_ref())
    }

    /// Creates the workspace, replacing an empty one. Returns `false` if leftover files are in the
    /// way.
    fn make(&mut self) -> io::Result<bool> {
        let places = self.directory.parent().expect("a workspace has a parent directory");
        fs::create_dir_all(places)?;
        if self.directory.is_symlink() {
            fs::remove_file(&self.directory)?;
        }
        // If a removal fails, create_dir below detects it.
        let _ = (fs::remove_file(self.output()), fs::remove_file(self.script()));
        let _ = fs::remove_file(self.checkpoint());
        let _ = (fs::remove_dir(self.work()), fs::remove_dir(&self.directory));
        match fs::create_dir(&self.directory) {
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => return Ok(false),
            made => made?,
        }
        fs::create_dir(self.work())?;
        self.original = Some(self.marks()?);
        Ok(true)
    }

    fn marks(&self) -> io::Result<[Marks; 2]> {
        let of = |path: &Path| {
            let attributes = rustix::fs::llistxattr(path, &mut [0_u8; 0]).unwrap_or(0);
            fs::symlink_metadata(path).map(|found| (found.mode(), found.uid(), attributes))
        };
        Ok([of(&self.directory)?, of(&self.work())?])
    }

    /// Empties the checkpoint, which holds output of the task. Returns whether it may stay.
    fn clear_checkpoint(&self) -> bool {
        let path = self.checkpoint();
        let truncate = || open_plain(fs::File::options().write(true).truncate(true), &path).is_ok();
        // Through a hard link, the task could read the output of later attempts.
        fs::symlink_metadata(&path)
            .is_ok_and(|it| it.is_file() && it.nlink() == 1 && (it.len() == 0 || truncate()))
    }

    /// Removes the workspace and creates it again.
    fn renew(&mut self) -> io::Result<()> {
        remove_all(&self.directory)?;
        let is_made = self.make()?;
        if is_made { Ok(()) } else { Err(io::ErrorKind::AlreadyExists.into()) }
    }

    /// Removes the script and output files, then returns whether the workspace is in its original
    /// state. The checkpoint file stays, because creating it for each attempt would slow tasks.
    fn is_clean(&self) -> bool {
        let is_gone = |path: &Path| match fs::remove_file(path) {
            Ok(()) => true,
            Err(error) => error.kind() == io::ErrorKind::NotFound,
        };
        let work = self.work();
        let entries =
            |directory: &Path| fs::read_dir(directory).map_or(usize::MAX, Iterator::count);
        self.marks().is_ok_and(|marks| Some(marks) == self.original)
            && is_gone(&self.output())
            && is_gone(&self.script())
            && is_gone(&self.tables())
            && entries(&work) == 0
            && entries(&self.directory) == 1 + usize::from(self.clear_checkpoint())
    }
}

/// Removes a directory tree if it exists.
pub(crate) fn remove_all(directory: &Path) -> io::Result<()> {
    flatten(directory);
    let mut removed = fs::remove_dir_all(directory);
    if removed.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::PermissionDenied) {
        open_up(directory);
        flatten(directory);
        removed = fs::remove_dir_all(directory);
    }
    match removed {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        Ok(()) | Err(_) => Ok(()),
    }
}

/// Moves deeply nested directories to the top of a tree that is about to be removed.
///
/// `remove_dir_all` takes a stack frame and a file descriptor for each level, so a task could
/// otherwise exhaust both for the whole server.
fn flatten(top: &Path) {
    /// Each level adds at least two bytes to a path, so this also bounds the depth.
    const NESTED_BYTES_MAX: usize = 512;
    let is_directory = fs::symlink_metadata(top).is_ok_and(|found| found.is_dir());
    let mut left = Vec::from_iter(is_directory.then(|| top.to_owned()));
    let mut free_names = (0_u64..).map(|number| top.join(format!("deep-{number}")));
    while let Some(folder) = left.pop() {
        let entries = fs::read_dir(&folder).into_iter().flatten().flatten();
        let folders = entries.filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir()));
        for nested in folders.map(|entry| entry.path()) {
            if nested.as_os_str().len() <= top.as_os_str().len() + NESTED_BYTES_MAX {
                left.push(nested);
            } else if let Some(moved) = free_names.find(|name| fs::symlink_metadata(name).is_err())
                && fs::rename(&nested, &moved).is_ok()
            {
                left.push(moved);
            }
        }
    }
}

/// Makes every directory in the tree that this user owns writable. Some programs leave read-only
/// directories, such as Go's module cache.
fn open_up(directory: &Path) {
    let mut left = vec![directory.to_owned()];
    while let Some(folder) = left.pop() {
        // If this fails, the removal fails too and reports the error.
        let _ = fs::set_permissions(&folder, fs::Permissions::from_mode(0o700));
        let entries = fs::read_dir(&folder).into_iter().flatten().flatten();
        let folders = entries.filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir()));
        left.extend(folders.map(|entry| entry.path()));
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    fn workspaces() -> (tempfile::TempDir, Arc<Workspaces>) {
        let dir = tempfile::tempdir().unwrap();
        let workspaces = Arc::new(Workspaces::new(dir.path().to_owned()));
        (dir, workspaces)
    }

    #[test]
    fn very_deep_tree_is_removed_on_a_small_stack() {
        let dir = tempfile::tempdir().unwrap();
        let (tree, outer) = (dir.path().join("tree"), dir.path().join("outer"));
        fs::create_dir(&tree).unwrap();
        // Built from the inside out, because no path may be this long.
        for _ in 0..5_000 {
            fs::create_dir(&outer).unwrap();
            fs::rename(&tree, outer.join("d")).unwrap();
            fs::rename(&outer, &tree).unwrap();
        }
        let small = std::thread::Builder::new().stack_size(256 * 1024);
        small.spawn(move || remove_all(&tree)).unwrap().join().unwrap().unwrap();
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 0);
    }

    #[test]
    fn checkpoint_file_does_not_prevent_reuse() {
        let (_dir, workspaces) = workspaces();
        let workspace = workspaces.take(OnMasterLoss::Stop).unwrap();
        fs::write(workspace.checkpoint(), "x").unwrap();
        assert!(workspace.is_clean());
        fs::remove_file(workspace.checkpoint()).unwrap();
        symlink("elsewhere", workspace.checkpoint()).unwrap();
        assert!(!workspace.is_clean());
    }

    #[test]
    fn workspaces_are_exclusive_and_reused_when_clean() {
        let (_dir, workspaces) = workspaces();
        let (a, b) = (
            workspaces.take(OnMasterLoss::Stop).unwrap(),
            workspaces.take(OnMasterLoss::Stop).unwrap(),
        );
        assert_ne!(a, b);
        fs::write(a.output(), "k=v").unwrap();
        let a_again = a.clone();
        workspaces.put_back(a);
        assert!(!a_again.output().exists());
        assert_eq!(workspaces.take(OnMasterLoss::Stop).unwrap(), a_again);
        assert_eq!(workspaces.take(OnMasterLoss::Stop).unwrap().number, 2);
    }

    #[test]
    fn does_not_reuse_an_inherited_workspace() {
        let (_dir, workspaces) = workspaces();
        workspaces.inherit(0, OnMasterLoss::Stop);
        assert_eq!(workspaces.take(OnMasterLoss::Stop).unwrap().number, 1);
    }

    /// Attempts can start no matter what an earlier agent left or how long it takes to remove.
    #[tokio::test]
    async fn leftovers_do_not_delay_a_start() {
        let (dir, workspaces) = workspaces();
        let left = dir.path().join(keeper::WORKSPACES);
        fs::create_dir_all(left.join("0/work/tree")).unwrap();
        fs::create_dir_all(left.join("1/work")).unwrap();
        fs::write(left.join("1/output"), "k=v").unwrap();
        let taken = workspaces.take(OnMasterLoss::Stop).unwrap();
        assert!(taken.number == 1 && taken.is_clean(), "{taken:?}");
        while workspaces.lock().free.is_empty() {
            tokio::task::yield_now().await;
        }
        assert_eq!(workspaces.take(OnMasterLoss::Stop).unwrap().number, 0);
        assert!(!left.join("0/work/tree").exists());
    }

    #[test]
    fn does_not_delete_through_a_symlink() {
        let (dir, workspaces) = workspaces();
        let other = workspaces.take(OnMasterLoss::Stop).unwrap();
        symlink(&other.directory, dir.path().join(keeper::WORKSPACES).join("1")).unwrap();
        fs::write(other.output(), "k=v").unwrap();
        assert!(workspaces.take(OnMasterLoss::Stop).unwrap().is_clean());
        assert!(other.output().exists());
    }

    #[tokio::test]
    async fn recreates_a_modified_workspace() {
        let (dir, workspaces) = workspaces();
        let spoil: [&dyn Fn(&Workspace); 6] = [
            &|it| {
                let folder = it.work().join("module");
                fs::create_dir(&folder).unwrap();
                fs::write(folder.join("source"), "x").unwrap();
                fs::set_permissions(folder, fs::Permissions::from_mode(0o500)).unwrap();
            },
            &|it| fs::write(it.directory.join("beside"), "x").unwrap(),
            &|it| fs::write(it.work().join("left"), "x").unwrap(),
            &|it| fs::set_permissions(it.work(), fs::Permissions::from_mode(0o700)).unwrap(),
            &|it| {
                fs::remove_dir(it.work()).unwrap();
                symlink(dir.path(), it.work()).unwrap();
            },
            &|it| fs::remove_dir_all(&it.directory).unwrap(),
        ];
        for spoil in spoil {
            let workspace = workspaces.take(OnMasterLoss::Stop).unwrap();
            spoil(&workspace);
            workspaces.put_back(workspace.clone());
            let shelved = || workspaces.lock().free.contains(&workspace);
            while !shelved() {
                tokio::task::yield_now().await;
            }
            assert!(workspace.work().is_dir() && workspace.is_clean());
        }
        assert!(dir.path().exists());
    }
}
