//! `import --from-url`, against a stand-in with the routes, required parameters and replies of
//! DolphinScheduler's controllers.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::{tree, within};
use crate::User;
use crate::site::{self, MockResponse, RecordedRequest, Site};
use crate::user::{Ran, Running};

const TOKEN: &str = "0123456789abcdef-token";

/// More than one page.
const WORKFLOWS: u64 = 103;

/// The release lines whose routes differ.
#[derive(Clone, Copy, PartialEq)]
enum Release {
    V31,
    V34,
}

type Query = BTreeMap<String, String>;

fn success(payload: Value) -> MockResponse {
    let mut result = json!({"code": 0, "msg": "success"});
    result["data"] = payload;
    site::ok(&result.to_string())
}

/// DolphinScheduler reports its own errors with status 200.
fn failure(message: &str) -> MockResponse {
    site::ok(&json!({"code": 10001, "msg": message, "data": null}).to_string())
}

fn page(query: &Query, items: &[Value]) -> MockResponse {
    let number = |key: &str| query.get(key).and_then(|value| value.parse::<usize>().ok());
    let (Some(page), Some(size)) = (number("pageNo"), number("pageSize")) else {
        return failure("request parameter pageNo or pageSize is not valid");
    };
    let listed = items.chunks(size).nth(page - 1).unwrap_or_default();
    success(
        json!({"totalList": listed, "total": items.len(), "totalPage": items.len().div_ceil(size)}),
    )
}

impl Release {
    fn noun(self) -> &'static str {
        if self == Self::V34 { "workflow" } else { "process" }
    }

    fn resource(self, id: u64, path: &str) -> Value {
        let name = format!("file:/dolphinscheduler/default/resources/{path}");
        match self {
            Self::V31 => json!({"id": id, "fullName": format!("/{path}"), "children": []}),
            Self::V34 => json!({"fullName": name, "children": []}),
        }
    }

    fn resources(self) -> [Value; 3] {
        [(1, "etl/lib.sh"), (2, "../../escaped.sh"), (3, "gone.sh")]
            .map(|(id, path)| self.resource(id, path))
    }

    fn definition(self, code: u64) -> Value {
        let used = |resource: &Value| match self {
            Self::V31 => json!({"id": resource["id"]}),
            Self::V34 => json!({"resourceName": resource["fullName"]}),
        };
        let resources = self.resources();
        let resources = resources.get(usize::try_from(code).unwrap() - 1).map(used);
        let mut task = json!({
            "code": 1000 + code, "name": "step", "taskType": "SHELL", "flag": "YES",
            "taskParams": {"rawScript": "echo ${region}", "resourceList": Vec::from_iter(resources)},
        });
        if code == 1 {
            (task["environmentCode"], task["taskGroupId"]) = (json!(70), json!(8));
        } else if code == 4 {
            task["taskType"] = json!("SQL");
            task["taskParams"] =
                json!({"type": "MYSQL", "datasource": 5, "sqlType": "1", "sql": "delete from t"});
        }
        json!({
            format!("{}Definition", self.noun()): {"code": code, "name": format!("flow-{code}"), "projectCode": 9},
            format!("{}TaskRelationList", self.noun()): [{"preTaskCode": 0, "postTaskCode": 1000 + code}],
            "taskDefinitionList": [task],
        })
    }

    fn project_route(self, route: &[&str], query: &Query) -> Option<MockResponse> {
        let definitions = format!("{}-definition", self.noun());
        Some(match route {
            [list] if *list == definitions => {
                let summary = |code| json!({"code": code, "name": format!("flow-{code}")});
                page(query, &(1..=WORKFLOWS).rev().map(summary).collect::<Vec<_>>())
            }
            [list, "50"] if *list == definitions => failure(&format!("no access for {TOKEN}")),
            [list, code] if *list == definitions => success(self.definition(code.parse().ok()?)),
            ["schedules"] => match query.get(&format!("{}DefinitionCode", self.noun()))?.as_str() {
                "1" => page(
                    query,
                    &[json!({
                        "id": 1, "crontab": "0 0 3 * * ? *", "timezoneId": "Asia/Shanghai",
                        "releaseState": "ONLINE", "failureStrategy": "CONTINUE", "warningType": "NONE",
                    })],
                ),
                _ => page(query, &[]),
            },
            ["project-parameter"] if self == Self::V34 => {
                page(query, &[json!({"code": 3, "paramName": "region", "paramValue": "north"})])
            }
            _ => return None,
        })
    }

    fn respond(self, request: &RecordedRequest) -> Option<MockResponse> {
        if request.headers.get("token").is_none_or(|token| token != TOKEN) {
            return Some((401, Vec::new(), String::new()));
        }
        let url = url::Url::parse(&format!("http://localhost{}", request.path)).unwrap();
        let query: Query = url.query_pairs().into_owned().collect();
        let route: Vec<&str> = url.path().strip_prefix("/dolphinscheduler/")?.split('/').collect();
        let download = |is_gone: bool| {
            let header = ("Content-Disposition", "attachment; filename=\"file\"".to_owned());
            if is_gone {
                failure("resource not exist")
            } else {
                (200, vec![header], "echo lib\n".to_owned())
            }
        };
        Some(match route[..] {
            ["projects"] => page(&query, &[json!({"code": 9, "name": "sales"})]),
            ["projects", "9", ref rest @ ..] => self.project_route(rest, &query)?,
            ["environment", "list-paging"] => page(
                &query,
                &[json!({"code": 70, "name": "java", "config": "export JAVA_HOME=/opt/jdk"})],
            ),
            ["datasources"] => page(
                &query,
                &[json!({
                    "id": 5, "name": "shop", "type": "MYSQL", "connectionParams": r#"{"password":"hunter2"}"#,
                })],
            ),
            ["task-group", "list-paging"] => {
                page(&query, &[json!({"id": 8, "name": "heavy", "groupSize": 4})])
            }
            ["resources", "list"] if query.get("type")? == "FILE" => success(
                json!([{"id": 0, "fullName": "/", "dirctory": true, "children": self.resources()}]),
            ),
            ["resources", id, "download"] if self == Self::V31 => download(id == "3"),
            ["resources", "download"] if self == Self::V34 => {
                download(query.get("fullName")?.ends_with("gone.sh"))
            }
            _ => return None,
        })
    }

    fn start(self) -> Site {
        Site::start(move |request| {
            self.respond(request).unwrap_or((404, Vec::new(), String::new()))
        })
    }
}

fn import(user: &User, token: &str, arguments: &str) -> Ran {
    let line = format!("quorate import --out {} --from-url {arguments}", within(user, "a/b/out"));
    let mut command = user.command(&line);
    let ran = Running::of(command.env("DOLPHINSCHEDULER_TOKEN", token).env("QUORATE_TOKEN", "own"))
        .ends();
    assert!(!ran.out.contains(TOKEN) && !ran.err.contains(TOKEN), "{ran:#?}");
    ran
}

#[test]
fn import_reads_all_pages_settings_and_resources_of_a_server() {
    for release in [Release::V31, Release::V34] {
        let (user, site) = (User::new(), release.start());
        let ran = import(&user, TOKEN, &site.url(""))
            .exits(1)
            .prints("102 workflows")
            .prints("sales::shop");
        ran.prints("workflow \"flow-50\" of project \"sales\": no access")
            .prints("gone.sh: resource not exist");
        assert!(site.requests().iter().all(|request| request.method == "GET"));

        let files = tree(&within(&user, "a"));
        assert!(files.keys().all(|path| path.starts_with("b/out/")), "{files:#?}");
        assert!(files.values().all(|text| !text.contains("hunter2") && !text.contains(TOKEN)));
        assert_eq!(files["b/out/sales/etl/lib.sh"], "echo lib\n");
        let (flow, settings) =
            (&files["b/out/sales/flow-1.quorate.yaml"], &files["b/out/sales/quorate.project.yaml"]);
        for part in ["Asia/Shanghai", "paused: true", "environment: java", "pool: heavy"] {
            assert!(flow.contains(part), "{part}: {flow}");
        }
        assert!(settings.contains("heavy: 4") && settings.contains("/opt/jdk"), "{settings}");
        assert_eq!(files.values().any(|text| text.contains("north")), release == Release::V34);
        user.run(&format!("quorate validate -R {}", within(&user, "a"))).exits(0);
    }
}

#[test]
fn import_explains_a_wrong_token_url_or_project() {
    let (user, site) = (User::new(), Release::V34.start());
    let url = site.url("/dolphinscheduler/ui/home");
    import(&user, "", &url).exits(2).prints_stderr("DOLPHINSCHEDULER_TOKEN");
    import(&user, TOKEN, &url.replace("//", &format!("//ann:{TOKEN}@"))).exits(2);
    assert!(site.requests().is_empty());
    import(&user, "expired", &url).exits(8).prints_stderr("refused the token");
    import(&user, TOKEN, &site.url("/other")).exits(1).prints_stderr("/dolphinscheduler");
    let file = user.file("token", &format!("{TOKEN}\n"));
    let arguments = format!("{url} --from-token-file {file} --project sails");
    import(&user, "", &arguments).exits(1).prints_stderr("no project named \"sails\"");

    let (target, before) = (site.url("/dolphinscheduler/projects"), site.requests().len());
    let moved = Site::start(move |_| (302, vec![("Location", target.clone())], String::new()));
    import(&user, TOKEN, &moved.url("")).exits(1).prints_stderr("redirect");
    assert_eq!(site.requests().len(), before);
    assert!(!user.home.path().join("a").exists());
}
