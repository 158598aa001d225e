//! Generates shell tasks with environments, resources and parameters. Each runs as DolphinScheduler's
//! worker would run it, and again after the import, and the effects must be equal.
//!
//! `QUORATE_TEST_SHELL_SEEDS=N` tries N sites for each release instead of one.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use serde_json::{Value, json};

use super::worker::{self, DATE, Placement, Release};
use super::{Rig, calls, scheduled, shell, workflow};

const WORKFLOWS: u64 = 6;
const TASKS: u64 = 8;
const ENVIRONMENTS: usize = 8;

const SETTINGS: [&str; 20] = [
    "export stage=prod",
    "stage='un exported'",
    "tables=(orders 'user logs')",
    "declare -A limits=([eu]=5)",
    "greet() { echo \"hello $1\"; }",
    "greet() { echo \"shared $1\"; }; export -f greet",
    "cd SHARED",
    "mkdir -p inner && cd inner",
    "umask 027",
    "set -e",
    "set -o pipefail",
    "shopt -s nullglob",
    "IFS=,",
    "false",
    "test -f /none && . /none",
    "export PATH=SHARED:$PATH",
    "export own=$(ls \"$BASEDIR\" | grep -c sql) # it's counted",
    "export day='${day} $[yyyyMMdd] ${{ x }}'",
    "echo once >> \"$(dirname \"$0\")/marks\"",
    "export DB_PASSWORD='hunter2'",
];

const RESOURCES: [(&str, &str); 6] = [
    ("sql/a.sql", "select '${day}'"),
    ("sql/b c.sql", "select 2"),
    ("sql/old/c.sql", "select 3"),
    ("lib.sh", "library=$(basename \"${BASEDIR:-none}\" | grep -c none || :)\nstage=library"),
    ("bin/job", "echo \"job $stage $1\""),
    ("配置.txt", "值"),
];

const VALUES: [&str; 8] = [
    "7",
    "",
    "a b",
    "x,y",
    "$[yyyy-MM-dd-1]",
    "/ods/${base}/$[yyyyMMdd]",
    "*.sh.none",
    "$(echo ran)",
];

const COMMANDS: [&str; 27] = [
    "echo \"stage=$stage own=$own library=$library\"",
    "bash -c 'echo \"child $stage $day\"'",
    "for t in \"${tables[@]}\"; do echo \"sync $t\"; done",
    "echo \"limit ${limits[eu]}\"",
    "greet you",
    "[[ $PWD == SHARED ]] && echo shared || basename \"$PWD\" | grep -x inner",
    "touch \"$(dirname \"$0\")/new\"; stat -c %a \"$(dirname \"$0\")/new\"",
    "for f in sql/*.sql; do echo \"run $f\"; done",
    "find . -type f ! -name '1_1*' ! -name '.task.sh' | sort",
    "ls | grep -v ^1_1",
    "cat sql/a.sql 配置.txt",
    "cat \"$(dirname \"$0\")\"/{marks,sql/b*}",
    "[[ -f $BASEDIR/lib.sh ]] && echo beside",
    "source lib.sh",
    "bin/job ${day}",
    "tool",
    "false",
    "false | true; echo \"pipe $?\"",
    "printf '<%s>' ${day} \"${day}\" '${region}'; echo",
    "printf '<%s>' ${region}x $[yyyyMMdd]; echo",
    "day=mine; echo $day ${day}",
    "cat <<END\n${region} $stage\nEND",
    "echo \"${#DB_PASSWORD}\"",
    "rm -rf ./sql; echo sql/*",
    "sent() { echo \"at ${day}\"; }; env -i bash -c \"$(declare -f sent); sent\"",
    "cat <<E${base}\ninside\nE${base}\necho after",
    "${region} X=1 true 2>/dev/null; echo \"code $?\"",
];

struct Random(u64);

impl Random {
    fn below(&mut self, count: usize) -> usize {
        self.0 =
            self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        usize::try_from(self.0 >> 33).unwrap() % count
    }

    fn one<T: Copy>(&mut self, all: &[T]) -> T {
        all[self.below(all.len())]
    }

    fn lines(&mut self, all: &[&str], count: usize) -> String {
        Vec::from_iter((0..count).map(|_| self.one(all))).join("\n")
    }

    fn placement(&mut self) -> Placement {
        let code = i64::try_from(self.below(ENVIRONMENTS)).unwrap() + 1;
        Placement { group: self.one(&["default", "etl"]), environment: self.one(&[-1, code]) }
    }
}

/// A task, and its effects in DolphinScheduler.
struct Case {
    workflow: String,
    id: String,
    source: String,
    effects: (bool, String),
}

struct Generator<'g> {
    random: Random,
    release: Release,
    /// The folder for effects, and for files that tasks share.
    home: &'g Path,
    environments: Vec<String>,
    cases: Vec<Case>,
}

fn place(definition: &mut Value, placement: Placement) {
    definition["workerGroup"] = json!(placement.group);
    definition["environmentCode"] = json!(placement.environment);
}

fn param(name: &str, value: &str) -> Value {
    json!({"prop": name, "direct": "IN", "type": "VARCHAR", "value": value})
}

fn take_effects(home: &Path, workflow: &str, id: &str) -> String {
    let path = home.join(format!("{workflow}.{id}"));
    let text = fs::read_to_string(&path).unwrap_or_else(|_| "not started".to_owned());
    let _ = fs::remove_file(path);
    text
}

impl Generator<'_> {
    fn with_paths(&self, text: &str) -> String {
        text.replace("SHARED", self.home.join("shared").to_str().unwrap())
    }

    fn task(
        &mut self,
        (name, id): (&str, String),
        run: Placement,
        globals: &[(&str, &str)],
    ) -> Value {
        let Self { random, release, home, .. } = self;
        let first = random.one(&["", "", "#!/bin/bash\n", "#!/bin/bash -e\n"]);
        // A long script becomes a file.
        let padding = ":\n".repeat(random.one(&[0, 0, 0, 0, 0, 0, 0, 0, 0, 50]));
        let start = format!("{first}exec >> {}/{name}.{id}\n{padding}", home.display());
        let script = start + &random.lines(&COMMANDS, 7);
        let resources = Vec::from_iter(RESOURCES.into_iter().filter(|_| random.below(3) == 0));
        let locals =
            Vec::from_iter((random.below(2) == 0).then(|| ("region", random.one(&VALUES))));
        let (own, release) = (random.placement(), *release);
        let script = self.with_paths(&script);

        let code = usize::try_from(run.of_task(own, release).environment);
        let environment = code.map_or("", |code| &self.environments[code - 1]);
        let params: BTreeMap<_, _> = globals.iter().chain(&locals).copied().collect();
        let succeeded = worker::run(release, (environment, &script), &resources, &params);
        let effects = (succeeded, take_effects(self.home, name, &id));
        let source = format!("{environment}\n--\n{script}\n--\n{resources:?} {params:?}");
        self.cases.push(Case { workflow: name.to_owned(), id, source, effects });

        let mut task = shell(&script);
        let listed = resources.iter().map(|(path, _)| json!({"resourceName": full_name(path)}));
        task["taskParams"]["resourceList"] = listed.collect();
        task["taskParams"]["localParams"] = locals.iter().map(|(k, v)| param(k, v)).collect();
        place(&mut task, own);
        task
    }

    /// A workflow `w{code}` with parallel tasks. A sub-workflow also gets a parent that starts it.
    fn workflows(&mut self, code: u64) -> Vec<Value> {
        let (name, project) = (format!("w{code}"), (1, "site"));
        let [own, of_parent, of_call] = [(); 3].map(|()| self.random.placement());
        let is_called = code.is_multiple_of(2);
        let run = if is_called { of_parent.of_child(of_call, self.release) } else { own };
        let globals = [
            ("base", "db"),
            ("day", self.random.one(&VALUES)),
            ("region", self.random.one(&VALUES)),
        ];
        let tasks = (0..TASKS).map(|at| self.task((&name, format!("t{at}")), run, &globals));
        let mut export =
            scheduled("0 0 2 * * ? *", workflow(project, code, &name, tasks.collect()));
        export["processTaskRelationList"] = json!([]);
        export["processDefinition"]["globalParams"] =
            globals.iter().map(|(k, v)| param(k, v)).collect();
        place(&mut export["schedule"], own);
        if !is_called {
            return vec![export];
        }
        let mut call = calls(code);
        place(&mut call, of_call);
        let parent = workflow(project, code + 100, &format!("call{code}"), vec![call]);
        let mut parent = scheduled("0 0 2 * * ? *", parent);
        place(&mut parent["schedule"], of_parent);
        vec![export, parent]
    }
}

fn full_name(path: &str) -> String {
    format!("file:/dolphinscheduler/default/resources/{path}")
}

/// Imports and runs the site. Returns the report, and whether each task succeeded.
fn run_imported(rig: &Rig, (major, minor, patch): Release) -> (Value, BTreeMap<String, bool>) {
    let json =
        |command: &str| -> Value { serde_json::from_str(&rig.sh(command).exits(0).out).unwrap() };
    let report = json(&format!(
        "quorate import --from-url $DOLPHIN --timezone $ZONE --out site -o json \
         --dolphinscheduler-version {major}.{minor}.{patch}"
    ));
    rig.sh("quorate apply -R site").exits(0);
    let secrets = report["provide"].as_array().unwrap().iter().filter(|it| it["kind"] == "secret");
    let secrets = Vec::from_iter(secrets.map(|it| it["name"].as_str().unwrap()));
    assert!(secrets.len() < 2, "one password became {secrets:?}");
    for name in secrets {
        rig.sh(&format!("printf hunter2 | quorate secret set {name}")).exits(0);
    }
    for code in 1..=WORKFLOWS {
        let name = if code.is_multiple_of(2) { "call" } else { "w" };
        rig.sh(&format!("quorate submit site::{name}{code} --logical-time {DATE} --wait"));
    }
    let mut results = BTreeMap::new();
    for code in 1..=WORKFLOWS {
        let run = if code.is_multiple_of(2) {
            format!("$(quorate ls -q --of $(quorate ls -q --workflow call{code}))")
        } else {
            format!("$(quorate ls -q --workflow w{code})")
        };
        let tasks = json(&format!("export QUORATE_NAMESPACE=site; quorate ls tasks {run} -o json"));
        for task in tasks["items"].as_array().unwrap() {
            let id = task["id"].as_str().unwrap();
            results.insert(format!("w{code}.{id}"), task["state"] == "succeeded");
        }
    }
    (report, results)
}

fn compare(release: Release, seed: u64) {
    let rig = Rig::new(&[]);
    let home = rig.user.home.path().canonicalize().unwrap();
    rig.sh("mkdir shared; echo 'echo tool ran' > shared/tool; chmod +x shared/tool").exits(0);
    let random = Random(seed * 1_000 + u64::from(release.1 * 10 + release.2));
    let mut site = Generator { random, release, home: &home, environments: vec![], cases: vec![] };
    for _ in 0..ENVIRONMENTS {
        // A file in the shared folder would reach the tasks in another order.
        let script =
            site.random.lines(&SETTINGS, 5).replace("mkdir -p", "cd \"$BASEDIR\"; mkdir -p");
        site.environments.push(site.with_paths(&script));
    }
    let workflows = Vec::from_iter((1..=WORKFLOWS).flat_map(|code| site.workflows(code)));
    let environments = (1..).zip(&site.environments);
    let environments = environments
        .map(|(code, text)| json!({"code": code, "name": format!("e{code}"), "config": text}));
    let mut state = rig.dolphin.state();
    state.workflows = workflows;
    state.lists.insert("environment/list-paging", environments.collect());
    state.resources = RESOURCES.iter().map(|(path, text)| (full_name(path), *text)).collect();
    drop(state);

    let (report, results) = run_imported(&rig, release);
    let mut exact = 0;
    for Case { workflow, id, source, effects } in &site.cases {
        let entry = report["workflows"]
            .as_array()
            .unwrap()
            .iter()
            .find(|it| it["original_name"] == **workflow);
        let mut findings = entry.unwrap()["findings"].as_array().unwrap().iter();
        if findings.any(|it| it["level"] != "note" && (it["task"].is_null() || it["task"] == **id))
        {
            continue;
        }
        exact += 1;
        let found = (results[&format!("{workflow}.{id}")], take_effects(&home, workflow, id));
        assert_eq!(found, *effects, "{release:?}, seed {seed}, {workflow}.{id}:\n{source}");
    }
    assert!(exact * 2 > site.cases.len(), "only {exact} tasks are exact: {report:#}");
}

fn compare_all(release: Release) {
    let seeds = std::env::var("QUORATE_TEST_SHELL_SEEDS").map_or(1, |it| it.parse().unwrap());
    (0..seeds).for_each(|seed| compare(release, seed));
}

#[test]
fn exact_tasks_of_3_1_have_the_same_effects() {
    compare_all((3, 1, 9));
}

#[test]
fn exact_tasks_of_3_2_0_have_the_same_effects() {
    compare_all((3, 2, 0));
}

#[test]
fn exact_tasks_of_3_2_2_have_the_same_effects() {
    compare_all((3, 2, 2));
}

#[test]
fn exact_tasks_of_3_3_have_the_same_effects() {
    compare_all((3, 3, 1));
}
