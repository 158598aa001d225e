//! The API route behind each form. It decides who sees the form, and how its fields are read.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::sync::LazyLock;

use quorate_model::{BackfillId, Name, Role, ScheduleId, WorkerId};
use serde_json::Value;

use crate::console::context::PageContext;
use crate::server::caller::Caller;
use crate::server::middleware::scope::ReadCheck;
use crate::server::target::Target;
use crate::v1::{OPENAPI, ROUTES, Route};

/// The operations of the forms that do not post to their own path in the API. A parameter of the
/// API's path that the form's path lacks is a field, or else the page's namespace.
const OPERATIONS: [(&str, &str); 30] = [
    ("/new", "create_workflow"),
    ("/workflows/{name}/edit", "put_workflow"),
    ("/workflows/{name}/run", "create_workflow_run"),
    ("/workflows/{name}/repair", "create_repair"),
    ("/runs/bulk", "cancel_bulk_run"),
    ("/pools", "put_pool"),
    ("/pools/{name}/delete", "delete_pool"),
    ("/connections", "put_connection"),
    ("/connections/{name}", "put_connection"),
    ("/connections/{name}/delete", "delete_connection"),
    ("/channels", "put_channel"),
    ("/channels/{name}/delete", "delete_channel"),
    ("/settings/variables", "put_variable"),
    ("/settings/secrets", "put_secret"),
    ("/settings/variables/delete", "delete_variable"),
    ("/settings/secrets/delete", "delete_secret"),
    ("/settings/environments/delete", "delete_environment"),
    ("/settings/calendars/delete", "delete_calendar"),
    ("/tokens/{name}/revoke", "delete_token"),
    ("/users/{name}/update", "patch_user"),
    ("/users/{name}/password", "put_user_password"),
    ("/offboard", "delete_user"),
    ("/account", "put_user_password"),
    ("/account/revoke", "delete_session"),
    ("/namespaces/create", "create_namespace"),
    ("/namespaces/limit", "patch_namespace"),
    ("/namespaces/add", "put_namespace_member"),
    ("/namespaces/remove", "delete_namespace_member"),
    ("/namespaces/grant", "create_namespace_grant"),
    ("/namespaces/revoke", "revoke_namespace_grant"),
];

/// The JSON type of a field of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Text,
    Flag,
    Integer,
    List,
    Texts,
    Integers,
}

/// A route, with the parameters that the form's path has.
pub(super) struct Found<'p> {
    pub(super) route: &'static Route,
    pub(super) parameters: BTreeMap<&'static str, &'p str>,
}

fn matches<'p>(template: &'static str, path: &'p str) -> Option<BTreeMap<&'static str, &'p str>> {
    let (mut found, mut segments) = (BTreeMap::new(), path.split('/'));
    for part in template.split('/') {
        let segment = segments.next()?;
        match parameter(part) {
            Some(name) => drop(found.insert(name, segment)),
            None if part == segment => {}
            None => return None,
        }
    }
    segments.next().is_none().then_some(found)
}

/// Returns the name of the parameter that a segment of a template stands for.
pub(super) fn parameter(segment: &str) -> Option<&str> {
    segment.strip_prefix('{')?.strip_suffix('}')
}

/// Finds the route to which the form with this path goes.
pub(super) fn find(path: &str) -> Option<Found<'_>> {
    let listed = OPERATIONS.into_iter().find_map(|(template, id)| {
        let parameters = matches(template, path)?;
        Some(Found { route: ROUTES.iter().find(|it| it.operation_id == id)?, parameters })
    });
    listed.or_else(|| {
        ROUTES.iter().filter(|it| it.method == "post").find_map(|route| {
            Some(Found { route, parameters: matches(route.path.strip_prefix("/v1")?, path)? })
        })
    })
}

/// Returns the type of a field of the route's request, as the OpenAPI document has it.
pub(super) fn kind_of(route: &Route, field: &str) -> Option<Kind> {
    static ALL: LazyLock<BTreeMap<&str, BTreeMap<String, Kind>>> = LazyLock::new(|| {
        let document: Value = serde_json::from_str(OPENAPI).unwrap_or_default();
        let of_route = |route: &Route| {
            let body = &document["paths"][route.path][route.method]["requestBody"];
            (route.operation_id, fields(&document, &body["content"]["application/json"]["schema"]))
        };
        ROUTES.iter().map(of_route).collect()
    });
    ALL.get(route.operation_id)?.get(field).copied()
}

fn fields(document: &Value, schema: &Value) -> BTreeMap<String, Kind> {
    let named = schema["$ref"].as_str().and_then(|it| document.pointer(it.strip_prefix('#')?));
    let parts = named.into_iter().chain(schema["allOf"].as_array().into_iter().flatten());
    let has = |field: &Value, name: &str| {
        let types = &field["type"];
        types == name || types.as_array().is_some_and(|all| all.iter().any(|it| it == name))
    };
    let own = schema["properties"].as_object().into_iter().flatten().map(|(name, field)| {
        let object = if has(&field["additionalProperties"], "integer") {
            Kind::Integers
        } else {
            Kind::Texts
        };
        let kinds = [
            ("boolean", Kind::Flag),
            ("integer", Kind::Integer),
            ("array", Kind::List),
            ("object", object),
        ];
        (name.clone(), kinds.into_iter().find(|it| has(field, it.0)).map_or(Kind::Text, |it| it.1))
    });
    parts.flat_map(|part| fields(document, part)).chain(own).collect()
}

impl PageContext {
    /// Whether the API would let the user send the form with this path.
    pub(crate) fn may(&self, path: impl Display) -> bool {
        let path = path.to_string();
        let Some(found @ Found { route, .. }) = find(&path) else { return false };
        let caller = Caller { required: route.role, ..Caller::clone(&self.caller) };
        // A viewer changes nothing but the own account.
        route.role == Some(Role::Viewer)
            || match self.target(&found) {
                Some(target) => caller.may_change(&self.console.app, target),
                None if self.is_spanning => caller.check_role_anywhere().is_ok(),
                None => caller.check_role(self.namespace.as_str()).is_ok(),
            }
    }

    pub(crate) fn may_run(&self, workflow: &Name) -> bool {
        self.may(format!("/workflows/{workflow}/run"))
    }

    pub(crate) fn may_edit(&self, workflow: &Name) -> bool {
        self.may(format!("/workflows/{workflow}/edit"))
    }

    /// Returns `None` if only the fields name the workflow.
    fn target(&self, Found { route, parameters }: &Found<'_>) -> Option<Target> {
        let number = |name: &str| parameters.get(name)?.parse::<u64>().ok();
        let name = parameters.get("name").and_then(|it| Name::parse_full(it).ok());
        let schedule = parameters.get("schedule").and_then(|it| it.parse::<ScheduleId>().ok());
        let workflow = name.clone().filter(|_| route.read_check == ReadCheck::Workflow);
        let object = (parameters.get("run").and_then(|it| it.parse().ok()).map(Target::Run))
            .or_else(|| workflow.or_else(|| Some(schedule?.workflow)).map(Target::Workflow))
            .or_else(|| number("backfill").map(|id| Target::Backfill(BackfillId(id))))
            .or_else(|| number("worker").map(|id| Target::Worker(WorkerId(id))));
        if object.is_some() || route.read_check == ReadCheck::Filtered {
            object
        } else if route.is_namespaced() || route.path.contains("{namespace}") {
            Some(Target::Namespace(
                name.map_or_else(|| self.namespace.clone(), |it| it.namespace()),
            ))
        } else {
            Some(Target::Cluster)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_listed_operation_exists() {
        for (template, id) in OPERATIONS {
            assert_eq!(find(template).map(|it| it.route.operation_id), Some(id));
        }
    }

    #[test]
    fn fields_have_the_types_of_the_request() {
        for (path, field, kind) in [
            ("/namespaces/limit", "quotas", Some(Kind::Integers)),
            ("/namespaces/limit", "weight", Some(Kind::Integer)),
            ("/tokens", "readable", Some(Kind::List)),
            ("/channels", "options", Some(Kind::Texts)),
            ("/runs/1/tasks/a/retry", "only_held", Some(Kind::Flag)),
            ("/runs/1/tasks/a/reject", "comment", Some(Kind::Text)),
            ("/runs/1/tasks/a/reject", "inputs", None),
        ] {
            assert_eq!(kind_of(find(path).unwrap().route, field), kind, "{path} {field}");
        }
    }
}
