//! The ids by which callers know connections, environments, pools and channels.

use serde_json::{Value, json};

use crate::call::{Call, merged};
use crate::codes;
use crate::failure::Result;
use crate::project::Project;
use crate::workflow::text;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct Kind {
    /// The key in the variable `dolphinscheduler_ids`.
    pub(crate) key: &'static str,
    /// The list in `/v1`.
    list: &'static str,
    /// The start of a name that ends in the id.
    pub(crate) prefix: &'static str,
}

pub(crate) const DATA_SOURCES: Kind =
    Kind { key: "datasources", list: "connections", prefix: "datasource-" };
pub(crate) const ENVIRONMENTS: Kind =
    Kind { key: "environments", list: "environments", prefix: "environment-" };
pub(crate) const TASK_GROUPS: Kind =
    Kind { key: "task_groups", list: "pools", prefix: "task-group-" };
pub(crate) const ALERT_GROUPS: Kind =
    Kind { key: "alert_groups", list: "channels", prefix: "alert-group-" };

pub(crate) fn local_name(setting: &Value) -> String {
    text(&setting["name"]).rsplit("::").next().unwrap_or_default().to_owned()
}

/// Reads the names that an import gave to data sources, environments and groups, by their ids.
pub(crate) async fn imported_ids(call: &Call, project: &Project) -> Result<Value> {
    let uri = format!("/v1/variables/dolphinscheduler_ids?{}&stale=true", project.selector());
    Ok(call.api.find::<Value>(&uri).await?.unwrap_or_default()["value"].clone())
}

/// Returns the ids of all settings of a project, in the form of `imported_ids`.
pub(crate) async fn ids(call: &Call, project: &Project) -> Result<Value> {
    let mut ids = merged(json!({}), imported_ids(call, project).await?);
    for kind in [DATA_SOURCES, ENVIRONMENTS, TASK_GROUPS, ALERT_GROUPS] {
        ids[kind.key] = kind.ids(&kind.views(call, project).await?, &ids[kind.key]);
    }
    Ok(ids)
}

impl Kind {
    async fn views(self, call: &Call, project: &Project) -> Result<Vec<Value>> {
        call.api.all(&format!("/v1/{}?{}", self.list, project.selector())).await
    }

    /// A setting has the id in its name, or that of an import, or else one made from its name.
    fn ids(self, views: &[Value], imported: &Value) -> Value {
        let is_imported = |value: &Value| {
            imported.as_object().is_some_and(|all| all.values().any(|it| it == value))
        };
        let own = views.iter().filter_map(|view| {
            let name = local_name(view);
            let value = if self == ALERT_GROUPS { json!([name]) } else { json!(name) };
            let made =
                || codes::id(codes::of_name(&format!("{} {}", self.key, text(&view["name"]))));
            let named = name.strip_prefix(self.prefix).and_then(|id| id.parse::<u64>().ok());
            Some((named.or_else(|| (!is_imported(&value)).then(made))?.to_string(), value))
        });
        merged(own.collect(), imported.clone())
    }

    /// Lists the settings of a project with their ids. An alert group has its first channel.
    pub(crate) async fn list(self, call: &Call, project: &Project) -> Result<Vec<(u64, Value)>> {
        let views = self.views(call, project).await?;
        let ids = self.ids(&views, &imported_ids(call, project).await?[self.key]);
        let found = ids.as_object().into_iter().flatten().filter_map(|(id, names)| {
            let name = text(names.get(0).unwrap_or(names));
            Some((id.parse().ok()?, views.iter().find(|view| local_name(view) == name)?.clone()))
        });
        Ok(found.collect())
    }
}
