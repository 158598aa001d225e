//! Where attempts run: directories that are lent to one after another.
//!
//! ```text
//! workspaces/<number>, or lasting/workspaces/<number> for what goes on without a leader
//! ├── work        the working directory, empty when an attempt starts
//! ├── script      what it runs, if that is long
//! └── output      what it puts out
//! ```
//! An attempt that leaves no files, as most do, costs no change of any directory.

use std::collections::BTreeSet;
use std::fs;
use std::io;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use quorate_model::workflow::OnMasterLoss;
use quorate_raft::machine;

use crate::worker::keeper;

/// All workspaces of a worker.
#[derive(Debug)]
pub(crate) struct Workspaces {
    /// The worker's.
    directory: PathBuf,
    inner: Mutex<Inner>,
}

#[derive(Debug, Default)]
struct Inner {
    /// Clean, and as they were made.
    free: Vec<Workspace>,
    /// Lent, or being cleaned.
    taken: BTreeSet<u32>,
}

/// One of them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Workspace {
    number: u32,
    directory: PathBuf,
    /// Of the working directory, when it was made.
    mode: u32,
}

impl Workspaces {
    /// Those in the directory of a worker, which need not exist yet. What is there is not trusted.
    pub(crate) fn new(directory: PathBuf) -> Self {
        Self { directory, inner: Mutex::default() }
    }

    /// Where one is. Processes are known by that, and each keeper kills only what is its own.
    fn place(&self, number: u32, on_master_loss: OnMasterLoss) -> PathBuf {
        let keeper = match on_master_loss {
            OnMasterLoss::Stop => self.directory.clone(),
            OnMasterLoss::Continue => self.directory.join(keeper::LASTING),
        };
        keeper.join(keeper::WORKSPACES).join(number.to_string())
    }

    /// Lends one that is clean.
    pub(super) fn take(self: &Arc<Self>, on_master_loss: OnMasterLoss) -> io::Result<Workspace> {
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
            let number = (0..=u32::MAX).find(is_free).expect("there are fewer attempts than that");
            let directory = self.place(number, on_master_loss);
            let mut workspace = Workspace { number, directory, mode: 0 };
            let is_made = workspace.make()?;
            inner.taken.insert(number);
            drop(inner);
            if is_made {
                return Ok(workspace);
            }
            // An earlier agent has left a tree there, or what cannot be removed.
            self.clean(workspace);
        }
    }

    /// The one that was lent by an earlier agent, and still is.
    pub(super) fn inherit(&self, number: u32, on_master_loss: OnMasterLoss) -> Workspace {
        self.lock().taken.insert(number);
        let directory = self.place(number, on_master_loss);
        // Whatever the mode was, it is made anew afterwards.
        Workspace { number, directory, mode: 0 }
    }

    /// Takes one back.
    pub(crate) fn give_back(self: &Arc<Self>, workspace: Workspace) {
        if workspace.is_clean() {
            self.shelve(workspace);
        } else {
            self.clean(workspace);
        }
    }

    /// Has one cleaned, which may take long where a task has left a large tree.
    fn clean(self: &Arc<Self>, mut workspace: Workspace) {
        let this = Arc::clone(self);
        let clean = machine::blocking(move || match workspace.renew() {
            Ok(()) => this.shelve(workspace),
            // Its number stays taken: nobody else is sent there.
            Err(error) => {
                let path = workspace.directory.display();
                tracing::warn!(%path, %error, "a workspace cannot be cleaned; it is left behind");
            }
        });
        machine::spawn(clean);
    }

    fn shelve(&self, workspace: Workspace) {
        let mut inner = self.lock();
        inner.taken.remove(&workspace.number);
        inner.free.push(workspace);
    }

    fn lock(&self) -> MutexGuard<'_, Inner> {
        // Every change leaves it consistent: a panic elsewhere does no harm.
        self.inner.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Workspace {
    /// The name of it among all.
    pub(super) fn number(&self) -> u32 {
        self.number
    }

    /// Where an attempt runs.
    pub(crate) fn work(&self) -> PathBuf {
        self.directory.join("work")
    }

    /// Its script, if that does not fit on a command line.
    pub(crate) fn script(&self) -> PathBuf {
        self.directory.join("script")
    }

    /// What it puts out.
    pub(crate) fn output(&self) -> PathBuf {
        self.directory.join("output")
    }

    /// Makes it where there is none, or one that nobody has left anything in. Whether there is one
    /// now.
    fn make(&mut self) -> io::Result<bool> {
        let places = self.directory.parent().expect("it is in a directory");
        fs::create_dir_all(places)?;
        if self.directory.is_symlink() {
            fs::remove_file(&self.directory)?;
        }
        // What cannot be removed like this is seen by what comes next.
        let _ = (fs::remove_file(self.output()), fs::remove_file(self.script()));
        let _ = (fs::remove_dir(self.work()), fs::remove_dir(&self.directory));
        match fs::create_dir(&self.directory) {
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => return Ok(false),
            made => made?,
        }
        fs::create_dir(self.work())?;
        self.mode = fs::symlink_metadata(self.work())?.mode();
        Ok(true)
    }

    /// Removes everything and makes it anew.
    fn renew(&mut self) -> io::Result<()> {
        remove_all(&self.directory)?;
        let is_made = self.make()?;
        if is_made { Ok(()) } else { Err(io::ErrorKind::AlreadyExists.into()) }
    }

    /// Whether the working directory is as it was made, and nothing else is there, once what
    /// every attempt may leave is gone.
    fn is_clean(&self) -> bool {
        let is_gone = |path: &Path| match fs::remove_file(path) {
            Ok(()) => true,
            Err(error) => error.kind() == io::ErrorKind::NotFound,
        };
        let work = self.work();
        let entries =
            |directory: &Path| fs::read_dir(directory).map_or(usize::MAX, Iterator::count);
        // A link has another mode than a directory.
        fs::symlink_metadata(&work).is_ok_and(|work| work.mode() == self.mode)
            && is_gone(&self.output())
            && is_gone(&self.script())
            && entries(&work) == 0
            && entries(&self.directory) == 1
    }
}

/// Removes a directory and what is in it, if it is there.
pub(super) fn remove_all(directory: &Path) -> io::Result<()> {
    let mut removed = fs::remove_dir_all(directory);
    if removed.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::PermissionDenied) {
        open_up(directory);
        removed = fs::remove_dir_all(directory);
    }
    match removed {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        Ok(()) | Err(_) => Ok(()),
    }
}

/// Lets this user change every folder there that is theirs. Some programs leave folders that take no
/// changes, as Go does with the modules that it has loaded.
fn open_up(directory: &Path) {
    let mut left = vec![directory.to_owned()];
    while let Some(folder) = left.pop() {
        // Whatever cannot be changed cannot be removed either, which is told then.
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
    fn lends_each_to_one_at_a_time_and_the_clean_again() {
        let (_dir, workspaces) = workspaces();
        let (a, b) = (
            workspaces.take(OnMasterLoss::Stop).unwrap(),
            workspaces.take(OnMasterLoss::Stop).unwrap(),
        );
        assert_ne!(a, b);
        fs::write(a.output(), "k=v").unwrap();
        let a_again = a.clone();
        workspaces.give_back(a);
        assert!(!a_again.output().exists());
        assert_eq!(workspaces.take(OnMasterLoss::Stop).unwrap(), a_again);
        assert_eq!(workspaces.take(OnMasterLoss::Stop).unwrap().number, 2);
    }

    #[test]
    fn does_not_lend_what_an_earlier_agent_lent() {
        let (_dir, workspaces) = workspaces();
        workspaces.inherit(0, OnMasterLoss::Stop);
        assert_eq!(workspaces.take(OnMasterLoss::Stop).unwrap().number, 1);
    }

    /// Whatever an earlier agent has left, and however long it takes to remove, work can begin.
    #[tokio::test]
    async fn nobody_waits_for_what_an_earlier_agent_has_left() {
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
    fn removes_nothing_behind_a_link_that_a_task_has_left() {
        let (dir, workspaces) = workspaces();
        let other = workspaces.take(OnMasterLoss::Stop).unwrap();
        symlink(&other.directory, dir.path().join(keeper::WORKSPACES).join("1")).unwrap();
        fs::write(other.output(), "k=v").unwrap();
        assert!(workspaces.take(OnMasterLoss::Stop).unwrap().is_clean());
        assert!(other.output().exists());
    }

    #[tokio::test]
    async fn makes_anew_what_was_not_left_as_it_was() {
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
            workspaces.give_back(workspace.clone());
            let shelved = || workspaces.lock().free.contains(&workspace);
            while !shelved() {
                tokio::task::yield_now().await;
            }
            assert!(workspace.work().is_dir() && workspace.is_clean());
        }
        assert!(dir.path().exists());
    }
}
