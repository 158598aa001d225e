//! `quorate repair`, reruns with the latest version, and the options of backfills. Tasks write what
//! they did to a ledger.

use std::fs;

use crate::user::{Ran, Server, User, until};

/// A daily schedule that has ended, so that only the test starts runs.
const DAILY: &str = "schedule: [{cron: 0 2 * * *, end: 2024-01-09T12:00}]\n";

struct Team {
    _server: Server,
    user: User,
}

impl Team {
    fn new() -> Self {
        let mut user = User::new();
        Self { _server: Server::start(&mut user), user }
    }

    fn run(&self, words: &str) -> Ran {
        self.user.run(&format!("quorate {words}"))
    }

    /// Stores a workflow. In its scripts, `NOTE` writes a line with the day of the month.
    fn apply(&self, name: &str, text: &str) {
        let home = self.user.home.path().display();
        let text = text.replace("NOTE", &format!("echo >> {home}/ledger $(date -d $DS +%-d)"));
        let text = format!("name: {name}\nenv: {{DS: '${{{{ ds }}}}'}}\n{text}\n");
        self.run(&format!("apply -f {}", self.user.file("file.yaml", &text))).exits(0);
    }

    /// Returns the lines written since the last call.
    fn ledger(&self) -> Vec<String> {
        let text = fs::read_to_string(self.user.home.path().join("ledger")).unwrap_or_default();
        self.user.file("ledger", "");
        text.lines().map(str::to_owned).collect()
    }
}

const EXTRACT: &str = "- id: extract\n  artifacts: [raw]\n  \
    run: NOTE extract; echo rows-$DS > raw; echo n=7 >> $QUORATE_OUTPUT\n";

fn clean(script: &str) -> String {
    format!(
        "- id: clean\n  needs: extract\n  inputs: [extract]\n  run: {script}\n  \
         env: {{N: '${{{{ tasks.extract.outputs.n }}}}', STAGE: '${{{{ vars.stage }}}}'}}\n"
    )
}

#[test]
fn fixed_code_runs_on_the_outputs_artifacts_and_variables_of_the_failed_runs() {
    let (team, head) = (Team::new(), format!("{DAILY}vars: {{stage: prod}}\ntasks:\n"));
    team.apply("etl", &format!("{head}{EXTRACT}{}", clean("exit 1")));
    team.run("backfill etl --from 2024-01-01 --to 2024-01-02 --var stage=dev --wait").exits(3);
    team.run("submit etl --logical-time 2024-01-03T09:00 --var stage=dev --wait").exits(3);
    assert_eq!(team.ledger().len(), 3);
    // The tasks swap their positions.
    team.apply("etl", &format!("{head}{}{EXTRACT}", clean("NOTE $(cat raw) $N $STAGE")));

    let first = team.run("ls -q --to 2024-01-01").exits(0).word();
    team.run(&format!("retry {first} --wait")).exits(3).prints_stderr("--version latest");
    team.run("retry @last --version latest --wait").exits(0);
    let bulk = "bulk retry --workflow etl --to 2024-01-02";
    team.run(&format!("{bulk} --dry-run")).exits(0).prints_stderr("--version latest");
    let rerun = team.run(&format!("{bulk} --version latest -q")).exits(0).word();
    team.run(&format!("wait {rerun}")).exits(0);
    assert_eq!(team.ledger(), ["1 rows-2024-01-01 7 dev", "2 rows-2024-01-02 7 dev"]);

    let repair = "repair etl --from 2024-01-03T09:00 --to 2024-01-04 --wait";
    team.run(repair).exits(2).prints("clean (failed); with vars.stage=").prints_stderr("--yes");
    team.run(&format!("{repair} --yes")).exits(0);
    assert_eq!(team.ledger(), ["3 rows-2024-01-03 7 dev", "4 extract", "4 rows-2024-01-04 7 prod"]);
    team.run(repair).exits(0).prints_stderr("nothing to repair");
}

fn reader(upstream: &str, window: &str, script: &str) -> String {
    format!(
        "{DAILY}tasks:\n- id: ready\n  wait: {{workflow: {upstream}, logical_time: {window}, \
         timeout: 1m}}\n- id: work\n  needs: ready\n  run: {script}"
    )
}

#[test]
fn dependents_of_a_backfill_run_for_the_dates_that_read_it() {
    let team = Team::new();
    team.apply("sales", &format!("{DAILY}run: NOTE sales"));
    team.apply("report", &reader("sales", "yesterday", "NOTE report"));
    team.apply("mail", &reader("report", "yesterday", "NOTE mail; exit 1"));
    team.run("backfill sales --from 2024-01-03 --to 2024-01-03 --dependents --wait").exits(3);
    assert_eq!(team.ledger(), ["3 sales", "4 report", "5 mail"]);
}

#[test]
fn downstream_repair_follows_triggers_and_waits_once_and_stops_at_a_failure() {
    let team = Team::new();
    let sales = |script: &str| {
        let outputs = "outputs: {n: '${{ tasks.load.outputs.n }}'}";
        team.apply("sales", &format!("{DAILY}{outputs}\ntasks:\n- id: load\n  run: {script}"));
    };
    let copy = |script: &str| {
        let trigger = "triggers: [{workflow: sales, params: {n: '${{ event.outputs.n }}'}}]";
        let task = "- id: copy\n  env: {N: '${{ params.n }}'}";
        team.apply(
            "copy",
            &format!("params: {{n: none}}\n{trigger}\ntasks:\n{task}\n  run: {script}"),
        );
    };
    sales("NOTE sales; echo n=old >> $QUORATE_OUTPUT");
    copy("NOTE copy $N");
    team.apply("board", &reader("copy", "yesterday", "NOTE board"));
    let repair = "repair sales --from 2024-01-03 --to 2024-01-03 --downstream --wait --yes";
    team.run(repair).exits(0).prints("triggered by sales");
    assert_eq!(team.ledger(), ["3 sales", "3 copy old", "4 board"]);

    sales("exit 1");
    team.run(&format!("{repair} --task load")).exits(3);
    team.run("repair copy --task copy --from 2024-01-03 --to 2024-01-03 --yes")
        .exits(7)
        .prints("repair it first");
    assert_eq!(team.ledger(), [""; 0]);

    sales("NOTE sales; echo n=new >> $QUORATE_OUTPUT");
    copy("exit 1");
    team.run(repair).exits(3);
    copy("NOTE copy $N");
    team.run(repair).exits(0);
    assert_eq!(team.ledger(), ["3 sales", "3 copy new", "4 board"]);
    team.run(repair).exits(0).prints_stderr("nothing to repair");
}

#[test]
fn downstream_repair_follows_the_past_and_a_trigger_on_several_workflows() {
    let team = Team::new();
    team.apply("a", &format!("{DAILY}tasks:\n- id: sum\n  depends_on_past: true\n  run: NOTE a"));
    team.apply("b", &format!("{DAILY}run: 'true'"));
    team.run("backfill b --from 2024-01-08 --wait").exits(0);
    let trigger =
        "params: {w: none}\ntriggers: [{all: [a, b], params: {w: '${{ event.runs.b.workflow }}'}}]";
    team.apply("both", &format!("{trigger}\ntasks:\n- id: join\n  run: NOTE both"));
    team.run("backfill a --from 2024-01-08 --descending")
        .exits(1)
        .prints_stderr("oldest date first");
    for tasks in ["", " --task sum"] {
        team.run(&format!(
            "repair a --from 2024-01-08 --to 2024-01-08 --downstream --wait --yes{tasks}"
        ))
        .exits(0);
        let mut lines = team.ledger();
        lines.sort();
        assert_eq!(lines, ["8 a", "8 both", "9 a", "9 both"]);
    }
    team.run("repair both --from 2024-01-09 --task join --wait --yes").exits(0).prints("w=\"b\"");
    assert_eq!(team.ledger(), ["9 both"]);
}

#[test]
fn repair_keeps_succeeded_items_and_overrides_and_takes_new_defaults() {
    let team = Team::new();
    let apply = |table: &str, check: &str| {
        let params = format!("params: {{region: eu, table: {table}}}");
        let each = "- id: each\n  for_each: [a, b]\n  env: {I: '${{ item }}'}";
        let load =
            "- id: load\n  needs: each\n  env: {P: '${{ params.region }} ${{ params.table }}'}";
        team.apply(
            "etl",
            &format!("{params}\ntasks:\n{each}\n  run: {check}NOTE $I\n{load}\n  run: NOTE $P"),
        );
    };
    apply("typo", "test $I = a && ");
    team.run("submit etl --logical-time 2024-01-03 -p region=us --wait").exits(3);
    apply("sales", "");
    team.run("repair etl --from 2024-01-03 --wait --yes").exits(0);
    assert_eq!(team.ledger(), ["3 a", "3 b", "3 us sales"]);
}

#[test]
fn first_id_cancels_a_repair_that_has_moved_on_to_another_workflow() {
    let team = Team::new();
    team.apply("sales", &format!("{DAILY}run: 'true'"));
    team.apply("report", &reader("sales", "same_day", "NOTE report; sleep 600"));
    team.apply("mail", &reader("report", "same_day", "NOTE mail"));
    let line = "quorate repair sales --from 2024-01-03 --to 2024-01-04 --downstream --wait --yes";
    let waiting = team.user.spawn(line);
    let ledger = team.user.home.path().join("ledger");
    until("the report starts", || fs::read(&ledger).ok().filter(|text| !text.is_empty()));
    let ids = team.run("backfill ls -q").exits(0).out;
    team.run(&format!("backfill cancel {}", ids.lines().last().unwrap())).exits(0);
    waiting.ends().exits(4);
    assert_eq!(team.ledger(), ["3 report"]);
    assert_eq!(team.run("ls -q").exits(0).out.lines().count(), 3);
}

#[test]
fn schedules_that_share_a_time_are_each_repaired() {
    let team = Team::new();
    let apply = |check: &str| {
        let schedules = ["eu", "us", "jp"].map(|name| {
            format!("- {{name: {name}, cron: 0 2 * * *, end: 2024-02-01, params: {{r: {name}}}}}\n")
        });
        let task =
            format!("- id: load\n  env: {{R: '${{{{ params.r }}}}'}}\n  run: {check}NOTE $R");
        team.apply(
            "etl",
            &format!("params: {{r: none}}\nschedule:\n{}tasks:\n{task}", schedules.concat()),
        );
    };
    let repair = "repair etl --from 2024-01-03 --to 2024-01-03 --wait --yes";
    apply("test $R = us && ");
    team.run(repair).exits(3);
    // The newest run succeeds, but it is of only one schedule.
    team.run("backfill etl:us --at 2024-01-03 --wait").exits(0);
    team.apply("report", &reader("etl", "same_day", "NOTE report"));
    team.run("backfill report --at 2024-01-03 --wait").exits(3);
    apply("");
    team.run(repair).exits(0);
    team.run("backfill report --at 2024-01-03 --wait").exits(0);
    assert_eq!(team.ledger(), ["3 us", "3 us", "3 eu", "3 jp", "3 report"]);
}

#[test]
fn run_with_overridden_variables_neither_completes_nor_spoils_its_date() {
    let team = Team::new();
    let sales =
        "vars: {stage: prod}\nrun: S=${{ vars.stage | shell_quote }}; NOTE $S; test $S != bad";
    team.apply("sales", &format!("{DAILY}{sales}"));
    team.apply("caller", &format!("{DAILY}tasks: [{{id: call, workflow: sales}}]"));
    team.apply("report", &reader("sales", "same", "NOTE report"));
    team.apply("mail", "triggers: {workflow: sales}\nrun: 'true'");
    let submit = |words: &str| team.run(&format!("submit --logical-time 2024-01-03T02:00 {words}"));
    let report = submit("report").exits(0).word();
    for name in ["sales", "caller", "report"] {
        submit(&format!("{name} --var stage=dev --wait")).exits(0);
    }
    assert_eq!(team.ledger(), ["3 dev", "3 dev", "3 report"]);
    team.run("dates sales").exits(0).prints("missing").prints("--var");

    let repair = "repair sales --from 2024-01-03 --to 2024-01-03 --wait --yes";
    team.run(repair).exits(0).prints_stderr("usual variables");
    team.run(&format!("wait {report}")).exits(0);
    assert_eq!(team.ledger(), ["3 prod", "3 report"]);
    submit("sales --var stage=dev --wait").exits(0);
    submit("sales --var stage=bad --wait").exits(3);
    team.run(repair).exits(0).prints_stderr("nothing to repair");
    team.run("dates report").exits(0).prints("succeeded");
    assert_eq!(team.run("ls -q -W mail").exits(0).out.lines().count(), 1);
}

#[test]
fn partial_run_passes_an_unmet_wait_only_if_it_requires_the_latest_or_is_marked() {
    let team = Team::new();
    team.apply("sales", &format!("{DAILY}params: {{code: 0}}\nrun: exit ${{{{ params.code }}}}"));
    team.apply("report", &reader("sales", "same_day", "NOTE report; exit 1"));
    let submit =
        |words: &str| team.run(&format!("submit --wait --logical-time 2024-01-03T02:00 {words}"));
    submit("report --from work").exits(7).prints_stderr("--from ready");
    submit("sales").exits(0);
    submit("report --from work").exits(3);
    let run = submit("report").exits(3).word();
    assert_eq!(team.ledger().len(), 2);

    submit("sales -p code=1").exits(3);
    team.run(&format!("retry {run}")).exits(7).prints_stderr("wait for sales is not met");
    team.run(&format!("bulk retry {run} --yes")).exits(1);
    team.run(&format!("retry {run} --from ready --wait")).exits(3);
    assert_eq!(team.ledger().len(), 0);
    team.run("retry @last --mark-success ready --wait").exits(3);
    team.run("retry @last --wait").exits(3);
    assert_eq!(team.ledger().len(), 2);

    let lax = team.user.file("lax.yaml", &reader("sales", "same_day, require: latest", "'true'"));
    submit(&format!("{lax} --from work")).exits(0).prints_stderr("is not met");
}

#[test]
fn caller_is_stale_until_it_calls_its_stale_sub_workflow_again() {
    let team = Team::new();
    team.apply("sales", &format!("{DAILY}run: 'true'"));
    team.apply("part", &reader("sales", "same_day", "NOTE part").replace(DAILY, ""));
    team.apply("one", &format!("{DAILY}tasks: [{{id: call, workflow: part}}]"));
    team.apply("each", &format!("{DAILY}tasks: [{{id: call, for_each: [1, 2], workflow: part}}]"));
    let repair = |words: &str| {
        team.run(&format!("repair {words} --from 2024-01-03 --to 2024-01-03 --wait --yes"))
            .exits(0);
        team.ledger().len()
    };
    for upstream in ["sales", "sales --task main"] {
        assert_eq!([upstream, "one", "each", "one", "each"].map(repair), [0, 1, 2, 0, 0]);
    }
}

#[test]
fn cancelled_repair_stops_the_runs_that_it_triggered() {
    let team = Team::new();
    team.apply("sales", &format!("{DAILY}run: 'true'"));
    team.apply("copy", "triggers: {workflow: sales}\nrun: NOTE copy; sleep 600");
    let repair = team.run("repair sales --from 2024-01-03 --to 2024-01-03 --downstream --yes -q");
    let ledger = team.user.home.path().join("ledger");
    until("the copy starts", || fs::read(&ledger).ok().filter(|text| !text.is_empty()));
    team.run(&format!("backfill cancel {}", repair.exits(0).word())).exits(0);
    team.run(&format!("wait {}", team.run("ls -q -W copy").word())).exits(4);
}

#[cfg(feature = "sql")]
#[test]
fn repair_of_a_sql_task_writes_each_row_once() {
    let team = Team::new();
    let apply = |expect: &str| {
        let connection = format!("sqlite:{}/rows.db", team.user.home.path().display());
        let sql = |query: &str| serde_json::json!({"connection": connection, "query": query});
        let mut load = sql("insert into t values (:day) returning day");
        load["params"] = serde_json::json!({"day": "${{ ds }}"});
        load["expect"] = expect.into();
        let mut check = sql("select count(*) - count(distinct day) as extra, count(*) as n from t");
        check["expect"] = "response.rows[0].extra == 0 and response.rows[0].n == 2".into();
        let create = sql("create table if not exists t (day text)");
        let tasks =
            format!("[{{id: create, sql: {create}}}, {{id: load, needs: create, sql: {load}}}]");
        team.apply("etl", &format!("{DAILY}tasks: {tasks}"));
        team.apply("check", &format!("tasks: [{{id: check, sql: {check}}}]"));
    };
    apply("response.rows[0].day == '2024-01-03'");
    team.run("backfill etl --from 2024-01-03 --to 2024-01-04 --wait").exits(3);
    team.run("submit check --wait").exits(3);
    apply("response.rows[0].day != ''");
    team.run("repair etl --from 2024-01-03 --to 2024-01-04 --wait --yes").exits(0);
    team.run("submit check --wait").exits(0);
}
