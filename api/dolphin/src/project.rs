//! Projects are namespaces. One answers to a code made from its name, and to the project codes
//! of its imported workflows.

use std::collections::BTreeMap;

use quorate_model::workflow::WorkflowOrigin;
use quorate_model::{Name, Namespace};
use quorate_wire::encoding::percent_encode;
use quorate_wire::view::{NamespaceView, WorkflowSummary};
use serde_json::{Value, json};

use crate::call::Call;
use crate::failure::{Result, Status};
use crate::{center, codes};

/// Follows the project's name in the description of a namespace that cannot have that name.
pub(crate) const NAME_END: &str = " | ";

/// The label of a workflow that was offline when it was imported. A file cannot hold a pause.
pub(crate) const IMPORTED_OFFLINE: (&str, &str) = ("dolphinscheduler", "offline");

pub(crate) struct Project {
    pub(crate) namespace: Namespace,
    pub(crate) code: u64,
    pub(crate) name: String,
    description: String,
    pub(crate) workflows: BTreeMap<Name, Listed>,
}

/// A workflow with its identity in DolphinScheduler.
#[derive(Clone)]
pub(crate) struct Listed {
    pub(crate) code: u64,
    pub(crate) name: String,
    pub(crate) summary: WorkflowSummary,
}

impl Listed {
    fn new(summary: WorkflowSummary) -> Self {
        let WorkflowOrigin { code, name, .. } = summary.origin.clone().unwrap_or_default();
        let code = code.unwrap_or_else(|| codes::of_name(&format!("workflow {}", summary.name)));
        let name = if name.is_empty() { summary.name.local_str().to_owned() } else { name };
        Self { code, name, summary }
    }

    /// The full name, for a path or a query.
    pub(crate) fn encoded(&self) -> String {
        percent_encode(self.summary.name.as_str())
    }

    pub(crate) fn is_imported_offline(&self) -> bool {
        let (label, value) = IMPORTED_OFFLINE;
        self.summary.labels.get(label).is_some_and(|it| it == value)
    }

    pub(crate) fn is_online(&self) -> bool {
        self.summary.pause.is_none() && !self.is_imported_offline()
    }

    pub(crate) fn check_online(&self) -> Result<()> {
        let why = format!("the workflow {} is offline; release it first", self.name);
        if self.is_online() { Ok(()) } else { Err(Status::Offline.because(why)) }
    }
}

impl Project {
    /// Lists the projects that the caller may read.
    pub(crate) async fn all(call: &Call) -> Result<Vec<Self>> {
        let namespaces: Vec<NamespaceView> = call.api.all("/v1/namespaces?").await?;
        let mut workflows = BTreeMap::<_, Vec<_>>::new();
        for one in call.api.all::<WorkflowSummary>("/v1/workflows?namespace=*&stale=true").await? {
            workflows.entry(one.name.namespace()).or_default().push(one);
        }
        let project = |view: &NamespaceView| {
            Self::new(view, workflows.remove(&view.name).unwrap_or_default())
        };
        Ok(namespaces.iter().filter(|it| !center::is_center(&it.name)).map(project).collect())
    }

    /// Finds the project of the request's path.
    pub(crate) async fn of(call: &Call) -> Result<Self> {
        let code: u64 = call.required_number("projectCode")?;
        let namespaces: Vec<NamespaceView> = call.api.all("/v1/namespaces?").await?;
        if let Some(view) = namespaces.iter().find(|view| own_code(&view.name) == code) {
            let name = percent_encode(view.name.as_str());
            let uri = format!("/v1/workflows?namespace={name}&stale=true");
            return Ok(Self { code, ..Self::new(view, call.api.all(&uri).await?) });
        }
        let mut all = Self::all(call).await?;
        all.retain(|project| project.origins().any(|origin| origin.project_code == Some(code)));
        let project = only(all, Status::NoSuchProject, &format!("project {code}"), |it| {
            it.namespace.to_string()
        })?;
        Ok(Self { code, ..project })
    }

    pub(crate) fn new(view: &NamespaceView, workflows: Vec<WorkflowSummary>) -> Self {
        let named = view.description.split_once(NAME_END);
        let named = named.filter(|it| quorate_import::namespace_of(it.0) == view.name.as_str());
        let (name, description) = named.unwrap_or((view.name.as_str(), &view.description));
        let mut origins = workflows.iter().filter_map(|one| one.origin.as_ref());
        let code = origins.clone().find_map(|origin| origin.project_code);
        let name = origins.find(|it| !it.project.is_empty()).map_or(name, |it| &it.project);
        Self {
            namespace: view.name.clone(),
            code: code.unwrap_or_else(|| own_code(&view.name)),
            name: name.to_owned(),
            description: description.to_owned(),
            workflows: workflows.into_iter().map(|it| (it.name.clone(), Listed::new(it))).collect(),
        }
    }

    fn origins(&self) -> impl Iterator<Item = &WorkflowOrigin> {
        self.workflows.values().filter_map(|one| one.summary.origin.as_ref())
    }

    /// The query parameter that selects the namespace.
    pub(crate) fn selector(&self) -> String {
        format!("namespace={}", percent_encode(self.namespace.as_str()))
    }

    pub(crate) fn workflow(&self, code: u64) -> Result<&Listed> {
        let found = self.workflows.values().filter(|one| one.code == code).collect();
        only_workflow(found, &code.to_string())
    }

    pub(crate) fn record(&self) -> Value {
        json!({
            "id": codes::id(self.code), "code": self.code, "name": self.name,
            "description": Some(&self.description).filter(|text| !text.is_empty()),
            "defCount": self.workflows.len(),
        })
    }
}

fn own_code(namespace: &Namespace) -> u64 {
    codes::of_name(&format!("project {namespace}"))
}

pub(crate) fn only_workflow<'p>(found: Vec<&'p Listed>, wanted: &str) -> Result<&'p Listed> {
    let what = format!("workflow {wanted:.200}");
    only(found, Status::NoSuchWorkflow, &what, |one| one.summary.name.to_string())
}

/// Returns the single match. A copied file has the codes of its original, and a guess between the
/// two could start the wrong one.
pub(crate) fn only<T>(
    mut found: Vec<T>,
    status: Status,
    what: &str,
    name: impl Fn(&T) -> String,
) -> Result<T> {
    if let [one, other, ..] = &found[..] {
        let (one, other) = (name(one), name(other));
        return Err(status.because(format!(
            "{what} matches both {one} and {other}; remove `origin` from the copy, or use a token \
             that can read only one of them"
        )));
    }
    found.pop().ok_or_else(|| status.because(format!("{what} does not exist")))
}
