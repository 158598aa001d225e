//! Tests of the cgroup v2 code on a folder that follows the rules in the kernel's documentation.

use std::fs;
use std::io::Read as _;

use super::cgroupfs::{children, list};
use super::*;

const ALL: Limits = Limits { memory_bytes: Some(64 << 20), cpu_millis: Some(250), pids: Some(9) };

const SUBTREE: &str = "cgroup.subtree_control";

/// A cgroup v2 hierarchy. Processes below 100 belong to Quorate.
#[derive(Clone, Debug)]
struct Folder {
    root: PathBuf,
    accounts_for_swap: bool,
    has_swap: bool,
    is_delegated: Option<bool>,
}

fn refuse(code: i32) -> io::Result<()> {
    Err(io::Error::from_raw_os_error(code))
}

fn store(cgroup: &Path, file: &str, words: &[String]) {
    fs::write(cgroup.join(file), words.join("\n")).unwrap();
}

fn tree(cgroup: &Path) -> Vec<PathBuf> {
    children(cgroup).flat_map(|child| tree(&child)).chain([cgroup.to_owned()]).collect()
}

impl Folder {
    /// Gives a cgroup the interface files of the controllers that its parent passes down.
    fn inherit(&self, cgroup: &Path) {
        let enabled = list(cgroup.parent().unwrap(), SUBTREE);
        store(cgroup, "cgroup.controllers", &enabled);
        let swap = self.accounts_for_swap.then_some("memory.swap.max");
        let files = ["memory.max", "memory.oom.group", "cpu.max", "cpu.weight", "pids.max"];
        for file in files.into_iter().chain(swap) {
            if !enabled.iter().any(|name| file.starts_with(name)) {
                let _ = fs::remove_file(cgroup.join(file));
            } else if !cgroup.join(file).exists() {
                fs::write(cgroup.join(file), "max").unwrap();
            }
        }
    }

    fn control(&self, cgroup: &Path, changes: &str) -> io::Result<()> {
        let mut enabled = list(cgroup, SUBTREE);
        for (sign, name) in changes.split(' ').map(|change| change.split_at(1)) {
            let name = name.to_owned();
            enabled.retain(|other| *other != name);
            if sign == "-" {
                if children(cgroup).any(|child| list(&child, SUBTREE).contains(&name)) {
                    return refuse(libc::EBUSY);
                }
            } else if !list(cgroup, "cgroup.controllers").contains(&name) {
                return refuse(libc::ENOENT);
            } else if cgroup != self.root && !list(cgroup, "cgroup.procs").is_empty() {
                return refuse(libc::EBUSY);
            } else {
                enabled.push(name);
            }
        }
        store(cgroup, SUBTREE, &enabled);
        children(cgroup).for_each(|child| self.inherit(&child));
        Ok(())
    }

    fn exit(&self, pid: &str) {
        for cgroup in tree(&self.root) {
            let mut pids = list(&cgroup, "cgroup.procs");
            pids.retain(|other| other != pid);
            store(&cgroup, "cgroup.procs", &pids);
        }
    }
}

impl Cgroupfs for Folder {
    fn create(&self, cgroup: &Path) -> io::Result<()> {
        fs::create_dir(cgroup)?;
        for file in ["cgroup.type", "cgroup.procs", SUBTREE] {
            store(cgroup, file, &[]);
        }
        self.inherit(cgroup);
        Ok(())
    }

    fn remove(&self, cgroup: &Path) -> io::Result<()> {
        if children(cgroup).next().is_some() || !list(cgroup, "cgroup.procs").is_empty() {
            return refuse(libc::EBUSY);
        }
        fs::remove_dir_all(cgroup)
    }

    fn write(&self, cgroup: &Path, file: &str, value: &str) -> io::Result<()> {
        fs::metadata(cgroup.join(file))?;
        match file {
            SUBTREE => self.control(cgroup, value),
            "cgroup.procs" if cgroup != self.root && !list(cgroup, SUBTREE).is_empty() => {
                refuse(libc::EBUSY)
            }
            "cgroup.procs" => {
                self.exit(value);
                store(cgroup, file, &[list(cgroup, file), vec![value.to_owned()]].concat());
                Ok(())
            }
            _ => fs::write(cgroup.join(file), value),
        }
    }

    fn has_swap(&self) -> bool {
        self.has_swap
    }

    fn is_delegated(&self, _: &Path) -> Option<bool> {
        self.is_delegated
    }

    fn is_own_process(&self, pid: &str) -> bool {
        pid.len() < 3
    }
}

/// A machine with a worker, processes 1 and 2, in `a.service`.
struct Machine {
    _dir: tempfile::TempDir,
    folder: Folder,
    service: PathBuf,
    layout: Layout,
}

impl Machine {
    fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let root = dir.path().to_owned();
        let controllers = ["cpu", "memory", "pids"].map(str::to_owned);
        store(&root, "cgroup.controllers", &controllers);
        store(&root, SUBTREE, &controllers);
        let mounts = format!("30 1 0:1 / {} rw - cgroup2 cgroup2 rw\n", root.display());
        let layout = Layout { memberships: "0::/a.service\n".to_owned(), mounts };
        let service = root.join("a.service");
        let folder = Folder { root, accounts_for_swap: true, has_swap: true, is_delegated: None };
        folder.create(&service).unwrap();
        let machine = Self { _dir: dir, folder, service, layout };
        machine.enter(&machine.service, "1");
        machine.enter(&machine.service, "2");
        machine
    }

    fn enter(&self, cgroup: &Path, pid: &str) {
        self.folder.write(cgroup, "cgroup.procs", pid).unwrap();
    }

    fn keeper(&self) -> Limiter {
        Limiter::over(Box::new(self.folder.clone()), None)
    }

    /// Returns the task's inner cgroup, or the error.
    fn open(&self, keeper: &mut Limiter, key: u64) -> Result<PathBuf, String> {
        let (_reader, stderr) = io::pipe().unwrap();
        let request = LimitRequest { limits: ALL, is_optional: false };
        let opened = keeper.open_in(&self.layout, Key(key), request, &stderr.into());
        let [only] = <[_; 1]>::try_from(opened.map_err(|error| error.to_string())?).unwrap();
        Ok(only.cgroup)
    }

    fn assert_unchanged(&self) {
        assert_eq!(children(&self.service).collect::<Vec<_>>(), [""; 0].map(PathBuf::from));
        assert_eq!(list(&self.service, SUBTREE), [""; 0]);
        assert_eq!(list(&self.service, "cgroup.procs")[..2], ["1", "2"]);
    }
}

fn assert_limited(inner: &Path) {
    for cgroup in [inner, inner.parent().unwrap()] {
        let files = ["memory.max", "memory.swap.max", "memory.oom.group", "cpu.max", "pids.max"];
        let values = files.map(|file| fs::read_to_string(cgroup.join(file)).unwrap());
        assert_eq!(values, ["67108864", "0", "1", "25000 100000", "9"]);
    }
}

#[test]
fn worker_moves_to_a_leaf_and_everything_is_undone_afterwards() {
    let machine = Machine::new();
    let mut keeper = machine.keeper();
    let inner = machine.open(&mut keeper, 1).unwrap();
    assert_eq!(inner.ancestors().nth(2), Some(&*machine.service));
    assert_eq!(list(&machine.service.join(LEAF), "cgroup.procs"), ["1", "2"]);
    assert_limited(&inner);
    machine.enter(&inner, "3");
    assert_eq!(keeper.due(), None, "the kernel kills the whole task");
    machine.folder.exit("3");
    assert_eq!(keeper.close(Key(1)), None);
    assert_eq!(list(&machine.service, SUBTREE), [""; 0], "systemd can restart the service");
    drop(keeper);
    machine.assert_unchanged();
}

#[test]
fn one_keeper_does_not_lift_the_limits_of_another() {
    let machine = Machine::new();
    let (mut first, mut second) = (machine.keeper(), machine.keeper());
    machine.open(&mut first, 1).unwrap();
    let inner = machine.open(&mut second, 1).unwrap();
    first.close(Key(1));
    drop(first);
    machine.keeper().remove_abandoned(&machine.layout);
    assert_limited(&inner);
}

#[test]
fn cgroups_of_a_dead_keeper_are_removed_once_they_are_empty() {
    let machine = Machine::new();
    let mut dead = machine.keeper();
    let inner = machine.open(&mut dead, 1).unwrap();
    machine.enter(&inner, "3");
    machine.folder.create(&machine.service.join("other")).unwrap();
    dead.running.clear();
    let mut next = machine.keeper();
    next.remove_abandoned(&machine.layout);
    assert_limited(&inner);
    machine.folder.exit("3");
    next.tick(next.due().unwrap());
    assert!(!inner.parent().unwrap().exists() && machine.service.join("other").exists());
    assert_eq!((next.due(), list(&machine.service, SUBTREE)), (None, Vec::new()));
}

#[test]
fn task_stays_inside_the_containment_cgroup() {
    let machine = Machine::new();
    let container = machine.service.join("keeper");
    machine.folder.create(&container).unwrap();
    machine.folder.create(&container.join(LEAF)).unwrap();
    machine.enter(&container.join(LEAF), "3");
    let mut keeper = Limiter::over(Box::new(machine.folder.clone()), Some(&container));
    let inner = machine.open(&mut keeper, 1).unwrap();
    assert!(inner.starts_with(&container));
    assert_limited(&inner);
    keeper.close(Key(1));
    assert_eq!(list(&machine.service, SUBTREE), [""; 0]);
}

#[test]
fn root_cgroup_keeps_its_processes_and_controllers() {
    let mut machine = Machine::new();
    "0::/\n".clone_into(&mut machine.layout.memberships);
    let mut keeper = machine.keeper();
    assert_limited(&machine.open(&mut keeper, 1).unwrap());
    keeper.close(Key(1));
    assert_eq!(children(&machine.folder.root).collect::<Vec<_>>(), [machine.service]);
    assert_eq!(list(&machine.folder.root, SUBTREE).len(), 3);
}

#[test]
fn counters_tell_which_limit_was_reached() {
    let machine = Machine::new();
    let mut keeper = machine.keeper();
    for (memory, pids, reached) in [
        ("max 7\noom 1\noom_kill 0\n", "max 0\n", None),
        ("oom_kill 0\n", "max 3\n", Some(LimitReached::Pids)),
        ("oom 1\noom_kill 2\n", "max 3\n", Some(LimitReached::Memory)),
    ] {
        let inner = machine.open(&mut keeper, 1).unwrap();
        fs::write(inner.join("memory.events"), memory).unwrap();
        fs::write(inner.with_file_name("pids.events"), pids).unwrap();
        assert_eq!(keeper.close(Key(1)), reached);
    }
}

#[test]
fn limits_that_cannot_be_enforced_are_refused_with_the_fix() {
    let refused = |cause: &str, fix: &str, change: fn(&mut Machine)| {
        let mut machine = Machine::new();
        change(&mut machine);
        let error = machine.open(&mut machine.keeper(), 1).unwrap_err();
        assert!(error.contains(cause) && error.contains(fix), "{error}");
        machine.assert_unchanged();
    };
    refused("is not delegated", "Delegate=yes", |it| it.folder.is_delegated = Some(false));
    refused("shared with other programs", "Delegate=yes", |it| it.enter(&it.service, "500"));
    refused("lacks the cpu controller", "Delegate=yes", |it| {
        it.folder.control(&it.folder.root, "-cpu").unwrap();
    });
    refused("account for swap", "swapaccount=1", |it| it.folder.accounts_for_swap = false);
    refused("is not mounted", "/sys/fs/cgroup", |it| it.layout.mounts.clear());
}

#[test]
fn swap_accounting_is_not_needed_without_swap() {
    let mut machine = Machine::new();
    (machine.folder.accounts_for_swap, machine.folder.has_swap) = (false, false);
    let mut keeper = machine.keeper();
    assert_eq!(list(&machine.open(&mut keeper, 1).unwrap(), "memory.max"), ["67108864"]);
}

#[test]
fn local_run_goes_on_with_a_warning() {
    let machine = Machine::new();
    machine.enter(&machine.service, "500");
    let (mut reader, stderr) = io::pipe().unwrap();
    let request = LimitRequest { limits: ALL, is_optional: true };
    let opened = machine.keeper().open_in(&machine.layout, Key(1), request, &stderr.into());
    assert_eq!(opened.unwrap(), []);
    let mut warning = String::new();
    reader.read_to_string(&mut warning).unwrap();
    assert!(warning.starts_with("quorate: warning: running without `limits`"), "{warning}");
    assert!(warning.contains("systemd-run --user --scope -p Delegate=yes"), "{warning}");
}

/// A machine whose worker starts in the leaf, below a quota of a quarter of a core.
fn machine_with_quota() -> Machine {
    let mut machine = Machine::new();
    fs::write(machine.service.join("cpu.max"), "25000 100000\n").unwrap();
    machine.folder.create(&machine.service.join(LEAF)).unwrap();
    ["1", "2"].into_iter().for_each(|pid| machine.enter(&machine.service.join(LEAF), pid));
    machine.layout.memberships = format!("0::/a.service/{LEAF}\n");
    machine
}

#[test]
fn all_tasks_stay_below_the_quota_of_the_worker() {
    let machine = machine_with_quota();
    let (mut keeper, pool) = (machine.keeper(), machine.service.join(quota::POOL));
    keeper.open_pool(&machine.layout, 8);
    machine.enter(keeper.pool_entrance().unwrap().parent().unwrap(), "3");
    let inner = machine.open(&mut keeper, 1).unwrap();
    assert!(inner.starts_with(&pool));
    assert_limited(&inner);
    keeper.close(Key(1));
    machine.keeper().remove_abandoned(&machine.layout);
    assert_eq!(list(&pool, "cpu.max"), ["5925", "25000"]);
    assert_eq!(list(&pool, "cpu.weight"), ["10"]);

    for (quota, expected) in [("200000 100000", "47500"), ("max 100000", "max")] {
        fs::write(machine.service.join("cpu.max"), quota).unwrap();
        keeper.tick(keeper.due().unwrap());
        assert_eq!(list(&pool, "cpu.max")[0], expected);
    }
    machine.folder.exit("3");
    drop(keeper);
    assert!(!pool.exists() && list(&machine.service, SUBTREE).is_empty());
}

#[test]
fn quota_of_a_service_without_the_leaf_changes_no_cgroup() {
    let machine = Machine::new();
    fs::write(machine.service.join("cpu.max"), "25000 100000\n").unwrap();
    let mut keeper = machine.keeper();
    keeper.open_pool(&machine.layout, 8);
    assert_eq!(keeper.pool_entrance(), None);
    machine.assert_unchanged();
}

#[test]
fn limits_of_the_worker_include_those_of_its_ancestors() {
    let machine = machine_with_quota();
    fs::write(machine.folder.root.join("memory.max"), "4096\n").unwrap();
    let hierarchy = machine.layout.find(Controller::Cpu).unwrap();
    assert_eq!((hierarchy.cpu_millis(), hierarchy.memory_bytes()), (Some(250), Some(4_096)));
}
