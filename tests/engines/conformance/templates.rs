//! Values for the shipped templates. Stand-ins record their arguments for [`parsers`].

use std::fs;

use quorate_test_support::mailbox::Mailbox;
use quorate_test_support::skip::skipped;
use serde_json::{Value, json};

use super::delivery::{by_name, in_order, named, recorded, run_to};
use super::findings::Findings;
use super::hosts::Host;
use super::parsers::{self, FIRST, arguments, commons_cli, properties};
use super::table::{Sample, samples, workflow};

type Parser = fn(&[String]) -> Value;

/// One way for values into a tool.
pub(super) struct Route {
    pub(super) template: &'static str,
    input: &'static str,
    /// The input that names the tool's work.
    work: &'static str,
    parser: Parser,
    /// The samples that must fail the task before the tool starts, separated by spaces.
    refused: &'static str,
}

const fn route(
    template: &'static str,
    input: &'static str,
    work: &'static str,
    parser: Parser,
    refused: &'static str,
) -> Route {
    Route { template, input, work, parser, refused }
}

const SEATUNNEL_ARGS: &str =
    "nothing empty_text padded quotes quoted separators dollars backslashes newlines list map";
const SEATUNNEL_VARIABLES: &str = "nothing empty_text padded quotes quoted separators dollars \
    backslashes newlines list map comma empty_list";
const YARN_ARGS: &str = "nothing empty_text padded separators newlines";

pub(super) const ROUTES: &[Route] = &[
    route("datax", "params", "job", parsers::datax, ""),
    route("dbt", "vars", "target", parsers::dbt, "dollars"),
    route("dbt", "args", "target", arguments, ""),
    route("flink", "conf", "jar", properties, ""),
    route("flink", "args", "jar", arguments, ""),
    route("flink", "args", "python", parsers::pyflink, ""),
    route("flink-detached", "conf", "jar", properties, ""),
    route("flink-detached", "args", "jar", arguments, ""),
    route("flink-sql", "conf", "sql", properties, ""),
    route("flink-yarn", "conf", "jar", properties, "padded separators newlines"),
    route("flink-yarn", "args", "python", parsers::pyflink, YARN_ARGS),
    route("hadoop-jar", "conf", "jar", commons_cli, "quoted"),
    route("hadoop-jar", "args", "jar", arguments, ""),
    route("hive", "vars", "sql", commons_cli, "quoted"),
    route("hive", "conf", "sql", commons_cli, "quoted"),
    route("seatunnel", "variables", "config", parsers::seatunnel, SEATUNNEL_VARIABLES),
    route("seatunnel", "args", "config", arguments, SEATUNNEL_ARGS),
    route("sqoop", "conf", "tool", commons_cli, "quoted"),
    route("sqoop", "args", "tool", parsers::sqoop, ""),
];

/// The template without a tool, which has a test of its own.
pub(super) const EMAIL: &str = "email";

/// The stand-ins. A job exists once its arguments are recorded in the file `$TO`.
const TOOLS: [(&str, &str); 7] = [
    ("dbt", r#"printf '%s\0' "$@" > "$TO""#),
    // Like Java, this decodes its arguments by the locale.
    (
        "java beeline hadoop sqoop sql-client.sh",
        r#"decode() { if [ "$(locale charmap)" = UTF-8 ]; then cat; else tr '\200-\377' '?'; fi; }
        printf '%s\0' "$@" | decode > "$TO""#,
    ),
    ("flink", r#"[ "$1" = --help ] || java "$@""#),
    ("seatunnel.sh", "java $*"),
    ("datax.py", r#"job=$(cat "$2"); eval "java ${1#--params=} \"\$job\"""#),
    (
        "curl",
        r#"case $* in */overview) exec printf '{}\n200' ;; esac
        if [ -e "$TO" ]; then printf '{"state":"FINISHED"}\n200'
        else printf 'NotFoundException %s\n404' "$*"; fi"#,
    ),
    (
        "yarn",
        r#"printf 'Total number of applications\nState : FINISHED\nFinal-State : SUCCEEDED\n'
        [ ! -e "$TO" ] || echo application_1_1"#,
    ),
];

fn start() -> Host {
    let host = Host::start("run").unwrap();
    for (names, script) in TOOLS {
        for name in names.split(' ') {
            host.rig.program(name, script);
        }
    }
    host
}

fn task(host: &Host, id: &str, template: &str, with: &Value) -> Value {
    let env = json!({"TO": host.rig.shared().join(id), "LANG": "C", "PYTHON_LAUNCHER": "sh"});
    json!({"id": id, "uses": template, "with": with, "env": env})
}

impl Route {
    fn id(&self, suffix: &str) -> String {
        format!("{}_{}_{}_{suffix}", self.template, self.input, self.work)
    }

    /// Returns the refused samples and the others.
    fn split(&self) -> (Vec<Sample>, Vec<Sample>) {
        samples().into_iter().partition(|it| self.refused.split(' ').any(|name| name == it.name))
    }

    fn task(&self, host: &Host, suffix: &str, sent: &[Sample]) -> Value {
        let mut with = json!({self.work: "a", self.input: by_name(sent)});
        if self.input == "args" {
            with["args"] = [FIRST.to_owned()].into_iter().chain(in_order(sent)).collect();
        }
        if matches!(self.work, "job" | "config") {
            let job: Value = sent.iter().map(|it| (it.name, format!("${{{}}}", it.name))).collect();
            with[self.work] = json!(job.to_string());
        }
        if matches!(self.template, "flink" | "flink-detached") {
            with["url"] = json!("http://flink.invalid:8081");
        }
        task(host, &self.id(suffix), self.template, &with)
    }
}

#[test]
fn shipped_templates_pass_each_value_whole_or_refuse_it() {
    let (host, mut tasks, mut found) = (start(), Vec::new(), Findings::default());
    for route in ROUTES {
        let (refused, passed) = route.split();
        tasks.push(route.task(&host, "passed", &passed));
        tasks.extend(refused.chunks(1).map(|one| route.task(&host, one[0].name, one)));
    }
    let run = run_to(&host.rig, &workflow(&tasks), "failed");
    for route in ROUTES {
        let (id, (refused, passed)) = (route.id("passed"), route.split());
        let got = (route.parser)(&recorded(&host.rig, &id));
        let items = serde_json::from_value::<Vec<String>>(got.clone());
        let got = items.map_or(got, |items| named(&passed, &items));
        let compare = if id.starts_with("dbt_vars") { Findings::typed } else { Findings::texts };
        compare(&mut found, &id, &got, &passed);
        for id in refused.iter().map(|it| route.id(it.name)) {
            let shown = host.rig.task(&run, &id);
            let is_refused = shown["state"] == "failed"
                && (shown.to_string() + &host.rig.logs(&run, &id)).contains("would misread");
            found.compare(&id, &(is_refused, recorded(&host.rig, &id)), &(true, Vec::new()));
        }
    }
    found.finish();
}

#[test]
fn tools_interpret_values_on_request() {
    let host = start();
    for (template, mut with, last) in [
        ("dbt", json!({"vars": {"a": "{{ ref('b') }}"}}), r#"{"a":"{{ ref('b') }}"}"#),
        ("datax", json!({"job": r#"["$a"]"#, "params": {"a": r"\t"}}), r#"["\t"]"#),
        ("seatunnel", json!({"config": "a", "args": ["--name b"]}), "b"),
        ("sqoop", json!({"tool": "eval", "args": ["-e", "\"a\""]}), "\"a\""),
    ] {
        with["interpret"] = json!(true);
        run_to(&host.rig, &workflow(&[task(&host, template, template, &with)]), "succeeded");
        assert_eq!(recorded(&host.rig, template).last().unwrap(), last, "{template}");
    }
}

#[test]
fn datax_placeholder_is_filled_to_suit_its_place() {
    let host = start();
    let job = "// it's\n{/* \" */ \"a\\\"\": \"$day $day2 $other\", 'b': '${名}', \"c\":$list}";
    let params = json!({"day": "1", "day2": "\"", "名": "it's", "list": ["x", 2]});
    let tasks = [("good", params), ("bad", json!({"day": "$day2", "day2": 2}))]
        .map(|(id, params)| task(&host, id, "datax", &json!({"job": job, "params": params})));
    let run = run_to(&host.rig, &workflow(&tasks), "failed");
    let filled = r#"{/* " */ "a\"": "1 \" $other", 'b': 'it\'s', "c":["x",2]}"#;
    assert_eq!(recorded(&host.rig, "good").pop(), Some(format!("// it's\n{filled}")));
    assert!(host.rig.logs(&run, "bad").contains("names a parameter"));
    assert!(recorded(&host.rig, "bad").is_empty());
}

#[test]
fn flink_with_standard_yaml_takes_every_value_on_yarn() {
    let (host, all, mut found) = (start(), samples(), Findings::default());
    let conf = host.rig.user.home.path().join("conf");
    fs::create_dir(&conf).unwrap();
    fs::write(conf.join("config.yaml"), "").unwrap();
    let with = json!({"jar": "a", "conf": by_name(&all)});
    run_to(&host.rig, &workflow(&[task(&host, "a", "flink-yarn", &with)]), "succeeded");
    found.texts("conf", &properties(&recorded(&host.rig, "a")), &all);
    found.finish();
}

#[test]
fn email_passes_each_value_whole() {
    let Some(mailbox) = Mailbox::start(&[]) else { return skipped() };
    let (host, all, mut found) = (start(), samples(), Findings::default());
    let url = format!("smtp://127.0.0.1:{}?tls=none", mailbox.port);
    host.rig.quorate(&format!("connection set mail {url}")).exits(0);
    let with = json!({
        "from": "a@example.com", "to": "b@example.com", "subject": "a", "rows": [by_name(&all)],
        "format": "attachment", "filename": "a.csv",
    });
    let task = json!({"id": "a", "uses": EMAIL, "connection": "mail", "with": with});
    run_to(&host.rig, &workflow(&[task]), "succeeded");
    let file = mailbox.mail("a")["files"]["a.csv"].take();
    let [names, cells]: [Vec<String>; 2] = serde_json::from_value(file).unwrap();
    // The apostrophe keeps a spreadsheet from evaluating the cell.
    let shown = |cell: String| match cell.strip_prefix('\'') {
        Some(rest) if rest.starts_with(['=', '+', '-', '@']) => rest.to_owned(),
        _ => cell,
    };
    found.texts(EMAIL, &names.into_iter().zip(cells.into_iter().map(shown)).collect(), &all);
    found.finish();
}
