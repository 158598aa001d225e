//! Python scripts, their environments, and workflows that were written in Python.

use std::collections::BTreeSet;

use quorate_expression::Zone;
use quorate_model::workflow::{TaskDefinition, WorkKind};
use quorate_spec::project::layout::{beside_python_project, in_bundle};
use quorate_spec::{is_plain_python, prefers_shipped_modules};
use quorate_wire::view::BundleFileView;
use serde_json::Value;

use super::super::inventory::is_small;
use super::super::releases::Release;
use super::{Hit, Inventory, Workflow, leaves, listed};
use crate::session::credential_files::is_key;

/// The file that every Python workflow ships.
const RUNTIME: &str = "_quorate/quorate/_runtime.py";

/// A file that a Python workflow ships from release 0.4.0 on.
const SCOPES: &str = "_quorate/quorate/_scopes.py";

/// The functions of `quorate.context` that return times.
const RUN_TIMES: [&str; 2] = ["data_interval", "logical_time"];

/// The variables for which a worker prefers pip to uv.
const PIP_VARIABLES: [&str; 9] = [
    "PIP_INDEX_URL",
    "PIP_EXTRA_INDEX_URL",
    "PIP_FIND_LINKS",
    "PIP_NO_INDEX",
    "PIP_CONSTRAINT",
    "PIP_CONFIG_FILE",
    "PIP_CERT",
    "PIP_TRUSTED_HOST",
    "PIP_REQUIRE_HASHES",
];

fn ships(all: &Inventory<'_>, workflow: &Workflow, file: &str) -> bool {
    all.files(&workflow.stored).iter().any(|it| it.path.ends_with(file))
}

fn identifiers(text: &str) -> impl Iterator<Item = &str> {
    text.split(|it: char| !it.is_alphanumeric() && it != '_').filter(|word| !word.is_empty())
}

fn requirements(task: &TaskDefinition) -> Option<&str> {
    task.workspace.as_deref()?.requirements.as_deref()
}

/// Returns the lines of a task's requirements and of the files that `options` include, without
/// comments.
fn requirement_lines(
    all: &Inventory<'_>,
    of: &Workflow,
    task: &TaskDefinition,
    options: &[&str],
) -> Vec<String> {
    let mut open = Vec::from_iter(requirements(task).map(str::to_owned));
    let (mut seen, mut lines) = (BTreeSet::new(), Vec::new());
    while let Some(path) = open.pop() {
        let file = all.file(&of.stored, &path).filter(|file| seen.insert(file.path.clone()));
        let Some(text) = file.and_then(|file| all.text(&of.stored, file)) else { continue };
        for line in text.lines().filter_map(|line| line.split('#').next()).map(str::trim) {
            let included = options.iter().find_map(|option| line.strip_prefix(*option));
            let included = included.map(|name| name.trim_start_matches([' ', '\t', '=']));
            open.extend(included.map(|name| in_bundle(&path, &format!("../{name}"))));
            lines.push(line.to_owned());
        }
    }
    lines
}

pub(crate) fn is_generated(all: &Inventory<'_>, workflow: &Workflow) -> bool {
    ships(all, workflow, RUNTIME)
}

pub(crate) fn has_requirements(_: &Inventory<'_>, workflow: &Workflow) -> bool {
    workflow.tasks().any(|task| requirements(task).is_some())
}

pub(crate) fn shipped_keys(all: &Inventory<'_>, workflow: &Workflow) -> Vec<Hit> {
    // Earlier releases shipped only the modules of a package.
    if !ships(all, workflow, SCOPES) {
        return Vec::new();
    }
    let (view, files) = (&workflow.stored, all.files(&workflow.stored));
    let holds_key = |file: &&BundleFileView| {
        is_key(&file.path, || is_small(file).then(|| all.bytes(view, file)).flatten())
    };
    let modules = files.iter().filter(|file| file.path.ends_with(".py"));
    let packages: BTreeSet<_> =
        modules.filter_map(|file| Some(&file.path[..=file.path.rfind('/')?])).collect();
    let is_package_data = |file: &&BundleFileView| {
        !file.path.ends_with(".py") && packages.iter().any(|it| file.path.starts_with(it))
    };
    let fix = "rotate the credential, and pass it as a secret; list a harmless file in `files`";
    let hit = |file: &BundleFileView| {
        Hit::affected(format!("{} is stored, and every viewer can download it", file.path), fix)
    };
    files.iter().filter(is_package_data).filter(holds_key).map(hit).collect()
}

pub(crate) fn pip_settings(all: &Inventory<'_>, workflow: &Workflow) -> Vec<Hit> {
    let check = |task: &TaskDefinition| {
        let file = requirements(task)?;
        let lock = beside_python_project(file, "uv.lock");
        if lock.is_some_and(|lock| all.file(&workflow.stored, &lock).is_some()) {
            return None;
        }
        let env = workflow.env(all, task);
        let set = env.iter().filter(|(_, text)| !text.is_empty()).map(|(name, _)| name.as_str());
        let names = workflow.definition.environment.iter().chain(&task.environment);
        let setups = names.filter_map(|name| workflow.environment(all, name)?.setup());
        let variable =
            set.chain(setups.flat_map(identifiers)).find(|it| PIP_VARIABLES.contains(it));
        let lines =
            requirement_lines(all, workflow, task, &["--requirement", "-r", "--constraint", "-c"]);
        let words = || lines.iter().flat_map(|line| line.split_whitespace());
        let has = |option: &str| words().any(|word| word.starts_with(option));
        let extra = has("--extra-index-url").then_some("its extra index");
        let cause = variable.or(extra)?;
        let reason = format!("a worker with uv may install {file} with pip because of {cause}");
        let fix =
            "install pip on such workers, and pin versions: pip takes the highest of all indexes";
        Some(Hit::undecided(reason, fix))
    };
    workflow.tasks().filter_map(check).collect()
}

pub(crate) fn lock_file(all: &Inventory<'_>, workflow: &Workflow) -> Vec<Hit> {
    let check = |task: &TaskDefinition| {
        let lock = beside_python_project(requirements(task)?, "uv.lock")?;
        let fix = "run `uv lock`, and apply the file again after the upgrade";
        Some(if all.file(&workflow.stored, &lock).is_some() {
            Hit::affected(format!("its packages get the versions in {lock}"), fix)
        } else {
            Hit::undecided(format!("the next apply uses {lock} if the project has that file"), fix)
        })
    };
    workflow.tasks().filter_map(check).collect()
}

pub(crate) fn import_order(all: &Inventory<'_>, workflow: &Workflow) -> Vec<Hit> {
    // No other release preferred the shipped module.
    let was_reversed = all.running.all.iter().any(|it| matches!(it, Release(0, 3, _)));
    let view = &workflow.stored;
    if !was_reversed || view.bundle.is_none() || prefers_shipped_modules(&view.source) {
        return Vec::new();
    }
    let check = |(task, script): (&TaskDefinition, Value)| {
        let shell = leaves("", &script["shell"]).into_values().filter_map(Value::as_str);
        if !is_plain_python(&shell.map(str::to_owned).collect::<Vec<_>>()) {
            return None;
        }
        let (id, modules) = (&task.id, shipped_modules(all, workflow, task));
        let code = script["run"].as_str()?;
        identifiers(code).find(|word| modules.contains(word))?;
        let lines = requirement_lines(all, workflow, task, &["--requirement", "-r"]);
        let required = |line: &String| {
            let line = line.to_lowercase().replace('-', "_");
            modules.get(identifiers(&line).next()?).copied()
        };
        let fix = "to keep the shipped module, rename it or add `edition: 2`";
        if let Some(module) = lines.iter().find_map(required) {
            let reason = format!("task {id} gets {module} from its requirements, not its files");
            return Some(Hit::affected(reason, fix));
        }
        let names = listed(modules);
        Some(Hit::undecided(format!("task {id} changes if a worker has installed: {names}"), fix))
    };
    let scripts = [WorkKind::Run, WorkKind::Uses].into_iter().flat_map(|kind| workflow.work(kind));
    scripts.filter_map(check).collect()
}

/// Returns the top-level modules in the folders that a task's script imports from.
fn shipped_modules<'a>(
    all: &'a Inventory<'_>,
    workflow: &Workflow,
    task: &TaskDefinition,
) -> BTreeSet<&'a str> {
    let workdir = task.workspace.as_deref().and_then(|it| it.workdir.as_deref());
    let folders = [workdir, workflow.definition.folder.as_deref()];
    let mut modules = BTreeSet::new();
    for path in all.files(&workflow.stored).iter().filter_map(|it| it.path.strip_suffix(".py")) {
        let inner = folders.iter().filter_map(|it| path.strip_prefix((*it)?)?.strip_prefix('/'));
        modules.extend(inner.chain([path]).filter_map(|it| it.split('/').next()));
    }
    modules
}

pub(crate) fn wall_times(all: &Inventory<'_>, workflow: &Workflow) -> Vec<Hit> {
    let (view, zone) = (&workflow.stored, &workflow.stored.timezone);
    let change = Zone::named(zone).and_then(|zone| zone.next_change(view.created_at.0.0));
    if change.is_none() || !is_generated(all, workflow) || ships(all, workflow, SCOPES) {
        return Vec::new();
    }
    let is_own = |it: &&BundleFileView| it.path.ends_with(".py") && !it.path.contains("_quorate/");
    let mut texts = all.files(view).iter().filter(is_own).filter_map(|file| all.text(view, file));
    let reads_times = texts.any(|text| identifiers(&text).any(|word| RUN_TIMES.contains(&word)));
    let reason =
        format!("if it subtracts two times of a run, that ignores a clock change in {zone}");
    let fix = "run `quorate validate` on the Python file, which names such a subtraction";
    Vec::from_iter(reads_times.then(|| Hit::undecided(reason, fix)))
}
