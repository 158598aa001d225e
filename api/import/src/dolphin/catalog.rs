//! Facts that span workflows: new names, references by code, and the parameters that parents and
//! sub-workflows exchange.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};

use quorate_expression::dolphin_time::BUILT_IN_TIMES;
use serde_json::Value;

use super::environment::RunEnvironment;
use super::fields::{self, Fields};
use super::model::{Installation, Param, Task, Version, Workflow};
use super::read::read_params;
use super::shape::Shape;
use super::text::{self, Token};
use super::upstream::printed_shape;
use crate::names::{self, Unique};
use crate::password;

/// Quorate's limit on the nesting of runs. No parameter travels further.
const NESTING_MAX: usize = 10;

/// One workflow and what is known about it.
#[derive(Debug)]
pub(super) struct Entry<'a> {
    pub(super) workflow: &'a Workflow,
    /// The new name.
    pub(super) name: String,
    /// The namespace and the folder. Empty for the root of the output.
    pub(super) home: String,
    /// The input of a different definition with the same name or code in the same project.
    pub(super) rival: Option<&'a str>,
    /// The new id of each task.
    pub(super) ids: Vec<String>,
    /// The other inputs that hold the same definition.
    pub(super) copies: Vec<&'a str>,
    /// Task positions by code, and by name.
    tasks: HashMap<&'a str, usize>,
    /// The names that the workflow or its sub-workflows use.
    pub(super) mentions: BTreeSet<String>,
    /// The names that stand where a password belongs.
    sensitive: BTreeSet<String>,
    /// The names that only a parent defines, and whether the parent's value is a password.
    pub(super) inherited: BTreeMap<String, bool>,
    /// The names that parents take back as outputs.
    pub(super) returned: BTreeSet<String>,
    /// The new names of the values that become `params`, by original name.
    pub(super) params: BTreeMap<String, String>,
    /// The values that parents give to each name.
    pub(super) given: BTreeMap<String, Shape>,
    /// The passwords that parents give to each name. `None` is any other value.
    passwords: BTreeMap<String, BTreeSet<Option<&'a str>>>,
    /// Whether a task runs it as a sub-workflow.
    pub(super) is_called: bool,
    /// The environments that its schedule and its parents give to its runs.
    pub(super) run_environments: BTreeSet<RunEnvironment>,
}

impl<'a> Entry<'a> {
    fn new(workflow: &'a Workflow, home: String, name: String) -> Self {
        let mut unique = Unique::default();
        let ids = workflow.tasks.iter().map(|task| unique.claim(&names::task(&task.name)));
        let by_name = workflow.tasks.iter().enumerate().map(|(at, task)| (task.name.as_str(), at));
        let by_code = workflow.tasks.iter().enumerate().map(|(at, task)| (task.code.as_str(), at));
        let mut texts: Vec<&str> = workflow.params.iter().map(|param| &*param.value).collect();
        for value in workflow.tasks.iter().flat_map(|task| task.params.values()) {
            strings(value, &mut texts);
        }
        let mut sensitive: BTreeSet<_> =
            texts.iter().flat_map(|t| text::password_names(t)).collect();
        // A password may reach its place through another parameter, or be an HTTP header.
        let headers = workflow.tasks.iter().filter_map(|task| task.params.get("httpParams"));
        for param in all_params(workflow).chain(headers.flat_map(read_params)) {
            if password::is_sensitive(&param.name) || sensitive.contains(&param.name) {
                sensitive.extend(text::names(&param.value));
            }
        }
        Self {
            workflow,
            name,
            home,
            rival: None,
            ids: ids.collect(),
            copies: Vec::new(),
            tasks: by_name.chain(by_code).collect(),
            mentions: texts.iter().flat_map(|text| text::names(text)).collect(),
            sensitive,
            inherited: BTreeMap::new(),
            returned: BTreeSet::new(),
            params: BTreeMap::new(),
            given: BTreeMap::new(),
            passwords: BTreeMap::new(),
            is_called: false,
            run_environments: [workflow.run_environment()].into(),
        }
    }

    /// The position of the task with this code or name.
    pub(super) fn task(&self, code: &str) -> Option<usize> {
        self.tasks.get(code).copied()
    }

    pub(super) fn global(&self, name: &str) -> Option<&'a Param> {
        self.workflow.params.iter().rfind(|param| param.name == name)
    }

    /// The password that all parents give to a name.
    pub(super) fn inherited_password(&self, name: &str) -> Option<&'a str> {
        *self.passwords.get(name).filter(|all| all.len() == 1)?.first()?
    }

    /// Whether the whole value of a parameter is a password.
    pub(super) fn is_password(&self, param: &Param) -> bool {
        (password::is_sensitive(&param.name) || self.sensitive.contains(&param.name))
            && !param.value.is_empty()
            && !password::is_keyword(&param.value)
            && text::names(&param.value).is_empty()
    }

    pub(super) fn has_password(&self, param: &Param) -> bool {
        let is_password = |token: &Token<'_>| matches!(token, Token::Password(_));
        self.is_password(param) || text::tokens(&param.value).iter().any(is_password)
    }

    /// Selects the values whose default can be computed when a run starts. Any other global
    /// parameter is resolved in each task that uses it.
    fn choose_params(&mut self) {
        let inherited = self.inherited.iter().filter(|(_, is_password)| !**is_password);
        let mut chosen: BTreeSet<&str> = inherited.map(|(name, _)| name.as_str()).collect();
        let mut open: Vec<&Param> = self.workflow.params.iter().collect();
        open.retain(|param| !self.has_password(param));
        for _ in 0..NESTING_MAX {
            open.retain(|param| {
                let is_known = |name: &String| {
                    chosen.contains(name.as_str()) || BUILT_IN_TIMES.iter().any(|(n, _)| n == name)
                };
                let is_ready = text::names(&param.value).iter().all(is_known);
                chosen.extend(is_ready.then_some(param.name.as_str()));
                !is_ready
            });
        }
        // Names that differ only in case are different parameters, so `Unique` does not fit.
        let mut taken: HashSet<String> = chosen.iter().map(|&name| name.to_owned()).collect();
        let rename = |name: &str| {
            let mut new = names::identifier(name);
            while new != name && !taken.insert(new.clone()) {
                new.push('_');
            }
            (name.to_owned(), new)
        };
        self.params = chosen.into_iter().map(rename).collect();
    }
}

/// All workflows of an import.
#[derive(Debug)]
pub(super) struct Catalog<'a> {
    pub(super) installation: &'a Installation,
    pub(super) entries: Vec<Entry<'a>>,
    /// By input and code. The empty input holds the first workflow with the code.
    by_code: HashMap<(&'a str, &'a str), usize>,
    /// By project and name. `None` holds the first workflow with the name.
    by_name: HashMap<(Option<&'a str>, &'a str), usize>,
    /// The most common time zone of the schedules.
    pub(super) timezone: Option<&'a str>,
}

impl<'a> Catalog<'a> {
    pub(super) fn new(installation: &'a Installation, taken: &mut Unique) -> Self {
        let mut zones = BTreeMap::new();
        for schedule in installation.workflows.iter().filter_map(|one| one.schedule.as_ref()) {
            *zones.entry(schedule.timezone.as_str()).or_insert(0usize) += 1;
        }
        zones.remove("");
        let mut catalog = Self {
            installation,
            entries: Vec::new(),
            by_code: HashMap::new(),
            by_name: HashMap::new(),
            timezone: zones.into_iter().max_by_key(|&(_, count)| count).map(|(zone, _)| zone),
        };
        let mut names = HashMap::<String, Unique>::new();
        for (workflow, home) in
            installation.workflows.iter().zip(super::project::homes(installation))
        {
            let taken =
                if home.is_empty() { &mut *taken } else { names.entry(home.clone()).or_default() };
            catalog.add(workflow, home, taken);
        }
        catalog.exchange_params();
        catalog.pass_environments();
        catalog.entries.iter_mut().for_each(Entry::choose_params);
        catalog
    }

    fn add(&mut self, workflow: &'a Workflow, home: String, taken: &mut Unique) {
        let Workflow { source, code, name, project_name, .. } = workflow;
        let by_name = self.by_name.get(&(Some(project_name.as_str()), name.as_str()));
        let by_code = self.by_code.get(&("", code.as_str())).filter(|_| workflow.has_codes());
        let earlier = by_code.into_iter().chain(by_name).copied().find(|&at| {
            let other = self.entries[at].workflow;
            other.project_code == workflow.project_code
                && other.stored_as.is_none()
                && workflow.stored_as.is_none()
        });
        let is_copy = |&at: &usize| {
            let other = self.entries[at].workflow;
            (&other.code, &other.name, &other.tasks, &other.params, &other.schedule)
                == (code, name, &workflow.tasks, &workflow.params, &workflow.schedule)
        };
        let at = earlier.filter(is_copy).unwrap_or(self.entries.len());
        if let Some(entry) = self.entries.get_mut(at) {
            entry.copies.push(source);
        } else {
            let rival = earlier.map(|at| self.entries[at].workflow.source.as_str());
            let new =
                workflow.stored_as.clone().unwrap_or_else(|| taken.claim(&names::workflow(name)));
            self.entries.push(Entry { rival, ..Entry::new(workflow, home, new) });
        }
        for project in [Some(project_name.as_str()), None] {
            self.by_name.entry((project, name)).or_insert(at);
        }
        for source in [source.as_str(), ""].into_iter().filter(|_| !code.is_empty()) {
            self.by_code.entry((source, code)).or_insert(at);
        }
    }

    /// Finds a workflow by code, preferably in the same input as `from`.
    pub(super) fn by_code(&self, from: &Workflow, code: &str) -> Option<usize> {
        if from.refers_by_name() {
            return self.by_name(&from.project_name, code);
        }
        [from.source.as_str(), ""].iter().find_map(|&at| self.by_code.get(&(at, code)).copied())
    }

    /// Finds a workflow by name. An empty project matches any.
    pub(super) fn by_name(&self, project: &str, name: &str) -> Option<usize> {
        let find = |project| self.by_name.get(&(project, name)).copied();
        find(Some(project)).or_else(|| find((!project.is_empty()).then_some("")))
    }

    /// The workflow that a sub-workflow task runs. Exports of 1.x have no workflow ids, but their
    /// editor names the task after its workflow.
    pub(super) fn child(&self, parent: &Workflow, task: &Task) -> Option<usize> {
        if !matches!(task.kind.as_str(), "SUB_PROCESS" | "SUB_WORKFLOW") {
            return None;
        }
        self.by_code(parent, &child_code(&Fields::new(task.params.clone()))).or_else(|| {
            let has_no_id = |at: &usize| self.entries[*at].workflow.code.is_empty();
            let named = self.by_name(&parent.project_name, &task.name).filter(has_no_id);
            named.filter(|_| parent.version == Version::V1 && task.name != parent.name)
        })
    }

    /// The values that a task passes downstream.
    pub(super) fn outputs(&self, workflow: &Workflow, task: &Task) -> Vec<Param> {
        let mut outputs = locals(task);
        if let Some(child) = self.child(workflow, task).filter(|_| workflow.version == Version::V33)
        {
            outputs.extend(self.entries[child].workflow.params.iter().cloned());
        }
        let mut seen = HashSet::new();
        outputs.retain(|param| param.out && seen.insert(param.name.clone()));
        outputs
    }

    fn exchange_params(&mut self) {
        let mut calls = Vec::new();
        let mut offered = HashMap::new();
        for parent in 0..self.entries.len() {
            let workflow = self.entries[parent].workflow;
            for task in &workflow.tasks {
                let Some(child) = self.child(workflow, task) else { continue };
                let returned = self.outputs(workflow, task).into_iter().map(|param| param.name);
                self.entries[child].returned.extend(returned);
                self.entries[child].is_called = true;
                calls.push((parent, child));
                offered.entry(parent).or_insert_with(|| self.output_shapes(workflow));
            }
        }
        for &(parent, child) in calls.iter().cycle().take(calls.len() * NESTING_MAX) {
            let Entry { mentions, sensitive, .. } = &self.entries[child];
            let (mentions, sensitive) = (mentions.clone(), sensitive.clone());
            self.entries[parent].mentions.extend(mentions);
            self.entries[parent].sensitive.extend(sensitive);
        }
        for &(parent, child) in calls.iter().cycle().take(calls.len() * NESTING_MAX) {
            let (from, to) = (&self.entries[parent], &self.entries[child]);
            let inherit = |name: &String| {
                let global = from.global(name).map(|param| from.has_password(param));
                let output = offered.get(&parent)?.contains_key(name).then_some(false);
                let is_password =
                    global.or_else(|| from.inherited.get(name).copied()).or(output)?;
                to.global(name).is_none().then(|| (name.clone(), is_password))
            };
            let inherited: Vec<_> = to.mentions.iter().filter_map(inherit).collect();
            let give = |name: &String| {
                let global = from.global(name).map(|_| Shape::of_global(from.workflow, name));
                let output = offered.get(&parent)?.get(name);
                let all = [global.as_ref(), output, from.given.get(name), to.given.get(name)];
                let mut all = all.into_iter().flatten();
                let mut shape = all.next()?.clone();
                all.for_each(|other| shape.add(other));
                Some((name.clone(), shape))
            };
            let given: Vec<_> = to.mentions.iter().filter_map(give).collect();
            let passwords = |(name, _): &(String, bool)| {
                let own = from.global(name).map(|it| from.is_password(it).then_some(&*it.value));
                let all = own.map(|it| [it].into()).or_else(|| from.passwords.get(name).cloned());
                (name.clone(), all.unwrap_or_else(|| BTreeSet::from([None])))
            };
            for (name, all) in Vec::from_iter(inherited.iter().map(passwords)) {
                self.entries[child].passwords.entry(name).or_default().extend(all);
            }
            self.entries[child].inherited.extend(inherited);
            self.entries[child].given.extend(given);
        }
    }

    fn pass_environments(&mut self) {
        let (mut calls, mut has_environments) = (Vec::new(), false);
        for (parent, entry) in self.entries.iter().enumerate() {
            let (workflow, run_environments) = (entry.workflow, &entry.run_environments);
            let own = workflow.tasks.iter().map(|task| &task.environment);
            has_environments |=
                own.chain(run_environments.iter().flatten()).any(|it| !it.is_empty());
            let call = |task| Some((parent, task, self.child(workflow, task)?));
            calls.extend(workflow.tasks.iter().filter_map(call));
        }
        let is_new = |at: usize| self.entries[at].workflow.stored_as.is_none();
        calls.retain(|&(parent, _, child)| {
            has_environments && is_new(child) && (is_new(parent) || !self.installation.is_live)
        });
        for &(parent, task, child) in calls.iter().cycle().take(calls.len() * NESTING_MAX) {
            let Entry { workflow, run_environments, .. } = &self.entries[parent];
            let passed = run_environments.iter().map(|run| workflow.passed_environment(task, run));
            let passed = Vec::from_iter(passed);
            self.entries[child].run_environments.extend(passed);
        }
    }

    fn output_shapes(&self, workflow: &Workflow) -> BTreeMap<String, Shape> {
        let mut shapes = BTreeMap::<_, Shape>::new();
        for task in &workflow.tasks {
            for param in self.outputs(workflow, task) {
                shapes.entry(param.name.clone()).or_default().add(&printed_shape(task, &param));
            }
        }
        shapes
    }
}

/// The code of the workflow that a sub-workflow task runs.
pub(super) fn child_code(params: &Fields) -> String {
    let keys = ["workflowDefinitionCode", "processDefinitionCode", "processDefinitionId"];
    fields::code(params.first(&keys))
}

pub(super) fn locals(task: &Task) -> Vec<Param> {
    task.params.get("localParams").map(read_params).unwrap_or_default()
}

fn all_params(workflow: &Workflow) -> impl Iterator<Item = Param> {
    workflow.tasks.iter().flat_map(locals).chain(workflow.params.iter().cloned())
}

pub(super) fn strings<'v>(value: &'v Value, found: &mut Vec<&'v str>) {
    match value {
        Value::String(text) => found.push(text),
        Value::Array(items) => items.iter().for_each(|item| strings(item, found)),
        Value::Object(map) => map.values().for_each(|item| strings(item, found)),
        Value::Null | Value::Bool(_) | Value::Number(_) => {}
    }
}
