//! Reads a running DolphinScheduler, 2.0 or later, through its REST API. All requests are `GET`s
//! that change nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde_json::Value;

use crate::Importer;
use crate::dolphin::{
    self, AlertInstance, DataSource, Environment, Param, Resource, TaskGroup, Workflow,
};
use crate::fields::{items, text};

const PAGE_SIZE: &str = "100";

/// The most items in one list.
const ITEMS_MAX: usize = 100_000;

/// The most bytes of all downloaded resources, which are held in memory.
const RESOURCE_BYTES_MAX: usize = 1 << 30;

/// The connection to DolphinScheduler's API server.
pub trait Api {
    /// Sends an authenticated `GET`. `path` is relative to the root of the API.
    ///
    /// # Errors
    ///
    /// Fails if there is no complete response.
    fn get(&mut self, path: &str, query: &[(&str, &str)]) -> Result<Reply, Error>;

    /// Reports that `done` of the `total` workflows have been read.
    fn progress(&mut self, done: usize, total: usize);
}

/// An HTTP response.
#[derive(Clone, Debug)]
pub struct Reply {
    /// The status code.
    pub status: u16,
    /// Whether it has a `Content-Disposition` header. A failed download has none, but status 200.
    pub is_attachment: bool,
    /// The body.
    pub body: Vec<u8>,
}

/// The reason why a request failed.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Error {
    /// The server cannot be reached. The import stops.
    Unreachable(String),
    /// The token was refused. The import stops.
    Denied,
    /// The server has no such route.
    NoRoute,
    /// Only this request failed.
    Failed(String),
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unreachable(cause) | Self::Failed(cause) => f.write_str(cause),
            Self::Denied => f.write_str("DolphinScheduler refused the token"),
            Self::NoRoute => f.write_str("the server has no such API"),
        }
    }
}

impl std::error::Error for Error {}

/// Reads the projects with these names, or all that the token may see.
pub(crate) fn read(
    importer: &mut Importer,
    source: &str,
    api: &mut dyn Api,
    wanted: &[String],
) -> Result<(), Error> {
    let projects = projects(api, wanted)?;
    importer.installation.server = Some(source.to_owned());
    let mut reader = Reader { importer, source, api, noun: "workflow" };
    let mut listed = Vec::new();
    for project in &projects {
        let workflows = number(&project["code"])
            .and_then(|code| definitions(reader.api, &mut reader.noun, code));
        let what = format!("the workflows of project {}", project["name"]);
        listed.extend(
            reader.or_problem(workflows, &what)?.into_iter().flatten().map(|one| (project, one)),
        );
        reader.parameters(project)?;
    }
    let first = reader.importer.installation.workflows.len();
    for (done, (project, summary)) in listed.iter().enumerate() {
        reader.api.progress(done, listed.len());
        let workflow = reader.workflow(project, summary);
        let what = format!("workflow {} of project {}", summary["name"], project["name"]);
        let workflow = reader.or_problem(workflow, &what)?;
        reader.importer.installation.workflows.extend(workflow);
    }
    reader.settings()?;
    reader.alerts()?;
    reader.resources(first)
}

/// Lists the projects with these names, or all that the token may see.
pub(crate) fn projects(api: &mut dyn Api, wanted: &[String]) -> Result<Vec<Value>, Error> {
    let mut projects = list(api, "projects", &[])?;
    if let Some(name) = wanted.iter().find(|name| projects.iter().all(|one| one["name"] != ***name))
    {
        return Err(Error::Failed(format!("the token's user has no project named {name:?}")));
    }
    projects.retain(|one| wanted.is_empty() || wanted.contains(&text(&one["name"])));
    Ok(projects)
}

/// Lists the workflows of a project, and changes `noun` if the server has the older routes.
pub(crate) fn definitions(
    api: &mut dyn Api,
    noun: &mut &'static str,
    project: u64,
) -> Result<Vec<Value>, Error> {
    match list(api, &format!("projects/{project}/{noun}-definition"), &[]) {
        Err(Error::NoRoute) if *noun == "workflow" => {
            *noun = "process";
            definitions(api, noun, project)
        }
        result => result,
    }
}

struct Reader<'r> {
    importer: &'r mut Importer,
    source: &'r str,
    api: &'r mut dyn Api,
    /// `workflow` in the routes of 3.3 and later, and `process` before.
    noun: &'static str,
}

/// The code or id of an item. Only numbers are accepted, because it becomes a part of a URL.
pub(crate) fn number(value: &Value) -> Result<u64, Error> {
    text(value)
        .parse()
        .map_err(|_| Error::Failed("the server sent an item without a code".to_owned()))
}

/// The `data` of a successful reply.
///
/// # Errors
///
/// If the reply reports a failure.
pub fn payload(reply: &Reply) -> Result<Value, Error> {
    let failed = |cause: String| Err(Error::Failed(cause));
    let mut body: Value = serde_json::from_slice(&reply.body).unwrap_or_default();
    match (reply.status, body["code"].as_i64()) {
        (401, _) => Err(Error::Denied),
        (404 | 405, _) | (200, None) => Err(Error::NoRoute),
        (200, Some(0)) => Ok(body["data"].take()),
        (300..=399, _) => {
            failed("the server sent a redirect; use the URL that it leads to".to_owned())
        }
        (status, None) => failed(format!("the server responded with status {status}")),
        (_, Some(code)) => {
            let message: String = text(&body["msg"]).chars().take(300).collect();
            failed(format!("{message} (error {code})"))
        }
    }
}

/// Reads all pages of a list, and sorts its items by code or id.
pub(crate) fn list(
    api: &mut dyn Api,
    path: &str,
    query: &[(&str, &str)],
) -> Result<Vec<Value>, Error> {
    let mut found = BTreeMap::new();
    for number_of_page in 1.. {
        let page = u32::to_string(&number_of_page);
        let query = [query, &[("pageNo", page.as_str()), ("pageSize", PAGE_SIZE)]].concat();
        let (page, before) = (payload(&api.get(path, &query)?)?, found.len());
        for item in items(&page["totalList"]) {
            found.insert(number(item.get("code").unwrap_or_else(|| &item["id"]))?, item.clone());
        }
        let total = usize::try_from(number(&page["total"])?).unwrap_or(usize::MAX);
        if total > ITEMS_MAX {
            return Err(Error::Failed(format!("the list has more than {ITEMS_MAX} items")));
        } else if found.len() >= total {
            break;
        } else if found.len() == before {
            // Lists are ordered by update time, so an edit moves items between pages.
            let cause = format!(
                "the server listed {before} of {total} items; import again while nobody edits them"
            );
            return Err(Error::Failed(cause));
        }
    }
    Ok(found.into_values().collect())
}

impl Reader<'_> {
    fn get(&mut self, path: &str, query: &[(&str, &str)]) -> Result<Value, Error> {
        payload(&self.api.get(path, query)?)
    }

    fn list(&mut self, path: &str, query: &[(&str, &str)]) -> Result<Vec<Value>, Error> {
        list(self.api, path, query)
    }

    /// Reports a failure that does not stop the import.
    fn or_problem<T>(&mut self, result: Result<T, Error>, what: &str) -> Result<Option<T>, Error> {
        match result {
            Ok(value) => Ok(Some(value)),
            Err(error @ (Error::Unreachable(_) | Error::Denied)) => Err(error),
            Err(error @ (Error::NoRoute | Error::Failed(_))) => {
                self.importer.problem(self.source, &format!("could not read {what}: {error}"));
                Ok(None)
            }
        }
    }

    /// Reads a list that older releases do not have.
    fn optional(&mut self, path: &str, what: &str) -> Result<Vec<Value>, Error> {
        match self.list(path, &[]) {
            Err(Error::NoRoute) => Ok(Vec::new()),
            result => Ok(self.or_problem(result, what)?.unwrap_or_default()),
        }
    }

    fn workflow(&mut self, project: &Value, summary: &Value) -> Result<Workflow, Error> {
        let (base, code) =
            (format!("projects/{}", number(&project["code"])?), number(&summary["code"])?);
        let path = format!("{base}/{}-definition/{code}", self.noun);
        let definition = self.get(&path, &[])?;
        let read = dolphin::read(&format!("{}/{path}", self.source), &definition).pop();
        let read = read.unwrap_or_else(|| Err("the reply has no definition".to_owned()));
        let mut workflow = read.map_err(Error::Failed)?;
        workflow.project_name = text(&project["name"]);
        workflow.project_code = text(&project["code"]);
        // Before 3.2, schedules can be listed only for one workflow at a time.
        let key = format!("{}DefinitionCode", self.noun);
        let schedules = self.list(&format!("{base}/schedules"), &[(&key, &code.to_string())])?;
        let online = schedules.iter().find(|one| one["releaseState"] == "ONLINE");
        workflow.schedule = online.or_else(|| schedules.last()).map(dolphin::read_schedule);
        if schedules.len() > 1 {
            let reason = format!("only one of its {} schedules was imported", schedules.len());
            self.importer.notes_of(&workflow).needs_work(None, reason);
        }
        Ok(workflow)
    }

    fn parameters(&mut self, project: &Value) -> Result<(), Error> {
        let Ok(code) = number(&project["code"]) else { return Ok(()) };
        let what = format!("the parameters of project {}", project["name"]);
        let listed = self.optional(&format!("projects/{code}/project-parameter"), &what)?;
        let params = listed.iter().map(|one| Param {
            name: text(&one["paramName"]),
            kind: text(&one["paramDataType"]),
            value: text(&one["paramValue"]),
            ..Param::default()
        });
        self.importer.installation.project_params.insert(code.to_string(), params.collect());
        Ok(())
    }

    fn settings(&mut self) -> Result<(), Error> {
        for one in self.optional("environment/list-paging", "the environments")? {
            let environment =
                Environment { name: text(&one["name"]), script: text(&one["config"]) };
            self.importer.installation.environments.insert(text(&one["code"]), environment);
        }
        for one in self.optional("datasources", "the data sources")? {
            let source = data_source(&one);
            self.importer.installation.data_sources.insert(text(&one["id"]), source);
        }
        for one in self.optional("task-group/list-paging", "the task groups")? {
            let size = one["groupSize"].as_u64().unwrap_or(0);
            let group = TaskGroup { name: text(&one["name"]), size };
            self.importer.installation.task_groups.insert(text(&one["id"]), group);
        }
        Ok(())
    }

    /// Only an admin may see alert instances. Without them, each group gets a stand-in.
    fn alerts(&mut self) -> Result<(), Error> {
        let both = self
            .list("alert-plugin-instances", &[])
            .and_then(|it| Ok((it, self.list("alert-groups", &[])?)));
        let (instances, groups) = match both {
            Err(error @ (Error::NoRoute | Error::Failed(_))) => {
                self.importer
                    .skip(self.source, &format!("could not read the alert instances: {error}"));
                return Ok(());
            }
            both => both?,
        };
        let installation = &mut self.importer.installation;
        installation
            .alert_instances
            .extend(instances.iter().map(|one| (text(&one["id"]), alert_instance(one))));
        for one in groups {
            let ids = text(&one["alertInstanceIds"]);
            let ids = ids.split(',').map(|id| id.trim().to_owned()).collect();
            installation.alert_groups.insert(text(&one["id"]), ids);
        }
        Ok(())
    }

    /// Downloads the resources that the workflows from position `first` on refer to.
    fn resources(&mut self, first: usize) -> Result<(), Error> {
        let tasks = self.importer.installation.workflows[first..].iter().flat_map(|one| &one.tasks);
        let lists =
            tasks.flat_map(|task| ["resourceList", "mainJar"].map(|key| task.params.get(key)));
        let used: BTreeSet<(u64, String)> = lists.flatten().flat_map(items).map(identity).collect();
        if used.is_empty() {
            return Ok(());
        }
        // 3.2 requires `fullName`, and the other releases ignore it.
        let tree = self.get("resources/list", &[("type", "FILE"), ("fullName", "")]);
        let tree = self.or_problem(tree, "the list of resources")?.unwrap_or_default();
        let (mut names, mut pending) = (BTreeMap::new(), items(&tree).iter().collect::<Vec<_>>());
        while let Some(node) = pending.pop() {
            pending.extend(items(&node["children"]));
            names.insert(identity(node).0, text(&node["fullName"]));
        }
        names.remove(&0);
        let ids: BTreeMap<&str, u64> =
            names.iter().map(|(id, name)| (name.trim_start_matches('/'), *id)).collect();
        // Before 3.2 a resource has an id. Since then it has only its full name.
        let resolved = used.into_iter().map(|(id, name)| {
            let id = Some(id).filter(|id| names.contains_key(id));
            let id = id.or_else(|| ids.get(name.trim_start_matches('/')).copied());
            (id.and_then(|id| names.get(&id).cloned()).unwrap_or(name), id)
        });
        let mut bytes = 0;
        for (name, id) in resolved.filter(|(name, _)| !name.is_empty()).collect::<BTreeSet<_>>() {
            let content = if bytes < RESOURCE_BYTES_MAX {
                self.download(id, &name)
            } else {
                Err(Error::Failed(format!("the resources exceed {} GiB", RESOURCE_BYTES_MAX >> 30)))
            };
            let content = self.or_problem(content, &format!("the resource {name}"))?;
            bytes += content.as_ref().map_or(0, Vec::len);
            let id = id.map(|id| id.to_string()).unwrap_or_default();
            self.importer.installation.resources.push(Resource { id, name, content });
        }
        Ok(())
    }

    fn download(&mut self, id: Option<u64>, name: &str) -> Result<Vec<u8>, Error> {
        let reply = match id {
            Some(id) => self.api.get(&format!("resources/{id}/download"), &[])?,
            None => self.api.get("resources/download", &[("fullName", name)])?,
        };
        if reply.status == 200 && reply.is_attachment {
            return Ok(reply.body);
        }
        payload(&reply).and_then(|_| Err(Error::Failed("the server sent no file".to_owned())))
    }
}

fn data_source(one: &Value) -> DataSource {
    let params: Value = serde_json::from_str(&text(&one["connectionParams"])).unwrap_or_default();
    // `other` is a mapping from 3.2, and a query string before.
    let written = params["other"].as_str().unwrap_or_default().split(['&', ';']);
    let written =
        written.filter_map(|pair| pair.split_once('=')).map(|(k, v)| (k.to_owned(), v.to_owned()));
    let mapped =
        params["other"].as_object().into_iter().flatten().map(|(k, v)| (k.clone(), text(v)));
    DataSource {
        name: text(&one["name"]),
        kind: text(&one["type"]),
        address: text(params.get("jdbcUrl").unwrap_or_else(|| &params["host"])),
        user: text(&params["user"]),
        options: written.chain(mapped).collect(),
        server_principal: text(&params["principal"]),
        login: [text(&params["loginUserKeytabUsername"]), text(&params["loginUserKeytabPath"])],
    }
}

fn alert_instance(one: &Value) -> AlertInstance {
    let form: Value = serde_json::from_str(&text(&one["pluginInstanceParams"])).unwrap_or_default();
    let fields =
        items(&form).iter().map(|it| (text(&it["field"]).to_lowercase(), text(&it["value"])));
    let warning = one["warningType"].as_str().map(|it| ("warningtype".to_owned(), it.to_owned()));
    AlertInstance {
        name: text(&one["instanceName"]),
        plugin: text(&one["alertPluginName"]).to_lowercase(),
        settings: fields.chain(warning).collect(),
    }
}

/// The id, or 0, and the name of a resource.
fn identity(resource: &Value) -> (u64, String) {
    let name = ["resourceName", "res"].iter().find_map(|key| resource[key].as_str());
    (number(&resource["id"]).unwrap_or(0), name.unwrap_or_default().to_owned())
}
