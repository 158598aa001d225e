//! Workflows of the namespace `shop` that run in Shanghai, and fail on one date until they are fixed.

use std::fs;
use std::path::PathBuf;

use serde_json::{Value, json};

use crate::user::{Ran, User};

/// In UTC, this is still 26 March.
pub(crate) const BAD_DATE: &str = "2024-03-27";

/// Runs a script if a page fails to escape it.
pub(crate) const MARKUP: &str = "<img src=x onerror=alert(1)>";

pub(crate) struct Shop<'a> {
    user: &'a User,
}

impl<'a> Shop<'a> {
    pub(crate) fn new(user: &'a User) -> Self {
        user.run("quorate namespace create shop").exits(0);
        let shop = Self { user };
        fs::create_dir(shop.path("")).unwrap();
        shop
    }

    pub(crate) fn quorate(&self, line: &str) -> Ran {
        self.user.run(&format!("quorate --namespace shop {line}"))
    }

    /// Returns a path in the folder of the project.
    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.user.home.path().join("shop").join(name)
    }

    pub(crate) fn write(&self, name: &str, text: &str) -> String {
        let path = self.path(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(&path, text).unwrap();
        path.display().to_string()
    }

    /// Stores a workflow. Its tasks get their date as `DAY`.
    pub(crate) fn apply(&self, name: &str, mut keys: Value) {
        keys["name"] = name.into();
        keys["timezone"] = "Asia/Shanghai".into();
        keys["env"]["DAY"] = "${{ ds }}".into();
        let file = self.write(&format!("{name}.yaml"), &keys.to_string());
        self.quorate(&format!("apply -f {file}")).exits(0);
    }

    /// Runs a workflow for a date at 02:00, and returns the run's ID.
    pub(crate) fn submit(&self, name: &str, day: &str, code: i32) -> String {
        self.quorate(&format!("submit {name} --logical-time {day}T02:00 --wait")).exits(code).word()
    }

    /// Applies `regions`, whose item `us` fails, and `parent`, which calls it through `middle`.
    pub(crate) fn apply_loop(&self) {
        let script = format!(
            "echo \"$DAY $REGION\" >> {}; echo reading $REGION\n\
             [ \"$DAY $REGION\" != '{BAD_DATE} us' ] || [ -e {} ] ||\n\
             {{ echo 'KeyError: no rate for USD' >&2; exit 4; }}",
            self.path("ledger").display(),
            self.path("fixed").display(),
        );
        let items = json!({"items": [MARKUP, "eu", "us"], "max_parallel": 1});
        let extract = json!({"id": "extract", "for_each": items, "env": {"REGION": "${{ item }}"}, "run": script});
        let description = format!(
            "Loads **orders** {MARKUP}\n\n## Runbook\n- See [the wiki](https://wiki.example/a)\n\
             - Not [this](javascript:alert(1))"
        );
        let tasks = json!([extract, {"id": "load", "needs": "extract", "noop": true}]);
        let hooks = json!({"failure": {"run": "true"}});
        self.apply("regions", json!({"description": description, "tasks": tasks, "hooks": hooks}));
        self.apply("middle", json!({"tasks": [{"id": "sales", "workflow": "regions"}]}));
        self.apply("parent", json!({"tasks": [{"id": "nightly", "workflow": "middle"}]}));
    }

    /// Applies `marts`, whose task writes the files of a dbt project with a failed test.
    pub(crate) fn apply_models(&self, count: usize) {
        let id = |at: usize| format!("model.shop.orders_by_region_{at}");
        let test = "test.shop.not_null_orders_by_region_customer_id.c2bbf93b7d";
        let result = |at| {
            json!({"unique_id": id(at), "status": "success", "execution_time": 1.5,
                "adapter_response": {"rows_affected": 1_200}, "compiled_code": format!("select '{MARKUP}' -- {at}")})
        };
        let failed = json!({"unique_id": test, "status": "fail", "message": MARKUP});
        let results: Vec<_> = (0..count).map(result).chain([failed]).collect();
        let needs = |at| json!({"depends_on": {"nodes": [id(at)]}});
        let nodes =
            (1..count).map(|at| (id(at), needs(at / 2))).chain([(test.to_owned(), needs(1))]);
        self.write("target/run_results.json", &json!({ "results": results }).to_string());
        self.write("target/manifest.json", &json!({"nodes": Value::from_iter(nodes)}).to_string());
        let script =
            format!("echo '::step failed 1.8 {test} Got 3 results, configured to fail if != 0'");
        let task = json!({"id": "dbt", "run": script, "artifacts": ["target/*.json"]});
        self.apply("marts", json!({"files": ["target"], "tasks": [task]}));
    }

    /// Runs the workflows, and returns their pages.
    pub(crate) fn sample_pages(&self) -> Vec<String> {
        self.apply_loop();
        self.apply_models(12);
        let (regions, parent) =
            (self.submit("regions", BAD_DATE, 3), self.submit("parent", BAD_DATE, 3));
        let [_, marts] = ["2024-03-26", BAD_DATE].map(|day| self.submit("marts", day, 0));
        let lists = ["", "runs", "workflows", "schedules", "backfills", "dependencies"];
        let lists = lists.map(|list| format!("/{list}?namespace=shop"));
        let others = [
            "/workflows/shop::regions".to_owned(),
            format!("/workflows/shop::regions/repair?from={BAD_DATE}"),
            format!("/runs/{regions}"),
            format!("/runs/{regions}/tasks/extract"),
            format!("/runs/{parent}/tasks/nightly"),
            format!("/runs/{marts}/tasks/dbt"),
            format!("/runs/{marts}/tasks/dbt/models"),
            "/workflows/shop::marts/numbers?task=dbt".to_owned(),
        ];
        lists.into_iter().chain(others).collect()
    }
}
