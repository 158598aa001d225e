//! Dates whose runs overlap, read incomplete upstream dates, or reuse results. Tasks write rows to
//! files, and wait for files that the test creates.

use std::fs;

use crate::user::{Ran, Server, User, until};

/// A daily schedule that has ended, so that only the test starts runs.
const DAILY: &str = "schedule: [{cron: 0 2 * * *, end: 2024-01-09T12:00}]";
const DATE: &str = "--logical-time 2024-01-01T02:00";
const DAY: &str = "--from 2024-01-01 --to 2024-01-01";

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

    /// Stores a workflow. In its scripts, `~/` is the test's folder, and `AWAIT` waits for a file.
    fn apply(&self, name: &str, text: &str) {
        let text = text.replace("AWAIT", "w() ( until test -e $1; do sleep 0.05; done ); w");
        let text = text.replace("~/", &format!("{}/", self.user.home.path().display()));
        let text = format!("name: {name}\n{text}\n");
        self.run(&format!("apply -f {}", self.user.file("file.yaml", &text))).exits(0);
    }

    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.user.home.path().join(name)).unwrap_or_default()
    }

    fn awaits(&self, name: &str, text: &str) {
        until(&format!("{name} has {text:?}"), || (self.read(name) == text).then_some(()));
    }

    fn state(&self, workflow: &str) -> String {
        let listed = self.run(&format!("dates {workflow} {DAY}")).exits(0).out;
        let row = listed.lines().nth(1).unwrap_or_default();
        row.split_whitespace().nth(1).unwrap_or_default().to_owned()
    }

    fn awaits_state(&self, workflow: &str, state: &str) {
        until(&format!("{workflow} is {state}"), || (self.state(workflow) == state).then_some(()));
    }

    fn newest(&self, workflow: &str) -> String {
        let ids = || self.run(&format!("ls -q --workflow {workflow}")).out;
        until("the workflow has a run", || ids().lines().next().map(str::to_owned))
    }

    fn explains(&self, run: &str, text: &str) {
        until(text, || self.run(&format!("why {run}")).out.contains(text).then_some(()));
    }
}

#[test]
fn second_run_of_a_date_waits_for_the_first_or_replaces_it() {
    let team = Team::new();
    let script = "run: echo in >> ~/log; AWAIT ~/go; echo out >> ~/log";
    team.apply("up", &format!("{DAILY}\n{script}"));
    let first = team.run(&format!("submit up {DATE}")).exits(0).word();
    team.awaits("log", "in\n");
    let second = team.run(&format!("submit up {DATE}")).exits(0).prints_stderr(&first).word();
    team.explains(&second, &format!("run {first} to finish, because it has the same date"));
    // A new default does not make it other work.
    team.apply("up", &format!("{DAILY}\nparams: {{n: 1}}\n{script}"));
    team.run("backfill up --at 2024-01-01 --replace").exits(0);
    team.run(&format!("wait {first}")).exits(4);
    team.run(&format!("wait {second}")).exits(4);
    team.awaits("log", "in\nin\n");
    team.run(&format!("submit up {DATE}")).exits(0);
    team.user.file("go", "");
    team.awaits_state("up", "succeeded");
    assert_eq!(team.read("log"), "in\nin\nout\nin\nout\n");
}

#[test]
fn task_that_ends_last_counts_even_in_the_older_run() {
    let team = Team::new();
    let script = "test $SLOW = false || ( AWAIT ~/go; exit 1 )";
    let params = "params: {slow: false}\nenv: {SLOW: '${{ params.slow }}'}";
    team.apply("up", &format!("{DAILY}\n{params}\nrun: {script}"));
    let older = team.run(&format!("submit up {DATE} -p slow=true")).exits(0).word();
    team.run("backfill up --at 2024-01-01 --wait").exits(0).prints_stderr(&older);
    assert_eq!(team.state("up"), "running");
    team.user.file("go", "");
    team.run(&format!("wait {older}")).exits(3);
    assert_eq!(team.state("up"), "failed");
}

const LOAD: &str = "params: {then: 'true'}\nenv: {THEN: '${{ params.then }}'}\n\
    run: echo torn > ~/rows; AWAIT ~/loaded; $THEN; echo whole > ~/rows";

#[test]
fn no_kind_of_start_reads_a_failed_upstream_date() {
    let team = Team::new();
    team.user.file("loaded", "");
    team.apply("load", &format!("{DAILY}\n{LOAD}"));
    team.apply("export", "triggers: [{workflow: load}]\nrun: cat ~/rows >> ~/export");
    team.apply("parent", "tasks: [{id: call, workflow: export}]");
    team.run(&format!("submit load {DATE} --wait")).exits(0);
    let run = team.newest("export");
    team.run(&format!("wait {run}")).exits(0);
    team.run(&format!("submit load {DATE} -p then=false --wait")).exits(3);

    team.run(&format!("retry {run} --all")).exits(7).prints_stderr("load, which is failed");
    team.run(&format!("submit export {DATE}")).exits(7);
    team.run("backfill export --dates 2024-01-01T02:00 --wait").exits(3).prints_stderr("will fail");
    team.run(&format!("repair export {DAY} --yes --wait")).exits(7);
    team.run(&format!("submit parent {DATE} --wait")).exits(3);
    assert_eq!(team.read("export"), "whole\n");
    team.run(&format!("retry {run} --all --ignore-upstream --wait")).exits(0);
    assert_eq!(team.read("export"), "whole\ntorn\n");
}

#[test]
fn task_waits_while_an_upstream_date_runs_again_after_its_wait() {
    let team = Team::new();
    team.apply("load", &format!("{DAILY}\n{LOAD}"));
    team.apply(
        "report",
        "order: sequential\ntasks:\n- {id: ready, wait: {workflow: load, logical_time: same}}\n\
         - id: slow\n  run: echo in > ~/log; AWAIT ~/go\n- {id: read, run: cp ~/rows ~/report}",
    );
    team.user.file("loaded", "");
    team.run(&format!("submit load {DATE} --wait")).exits(0);
    let report = team.run(&format!("submit report {DATE}")).exits(0).word();
    team.awaits("log", "in\n");
    fs::remove_file(team.user.home.path().join("loaded")).unwrap();
    team.run(&format!("submit load {DATE}")).exits(0);
    team.awaits("rows", "torn\n");
    team.user.file("go", "");
    team.explains(&report, "load to finish its run for 2024-01-01T02:00");
    team.user.file("loaded", "");
    team.run(&format!("wait {report}")).exits(0);
    assert_eq!((team.read("report"), team.state("report")), ("whole\n".into(), "stale".into()));
}

#[test]
fn trigger_does_not_fire_for_a_date_that_another_schedule_has_failed() {
    let team = Team::new();
    let schedule = |name: &str| {
        format!("{{name: {name}, cron: 0 2 * * *, end: 2024-01-09, params: {{then: '{name}'}}}}")
    };
    team.user.file("loaded", "");
    team.apply("load", &format!("schedule: [{}, {}]\n{LOAD}", schedule("id"), schedule("expr")));
    team.apply("export", "triggers: [{workflow: load}]\nrun: cat ~/rows >> ~/export");
    team.run("backfill load:expr --at 2024-01-01 --wait").exits(3);
    team.run("backfill load:id --at 2024-01-01 --wait").exits(0);
    let described = || team.run("describe workflow/export").out;
    until("the trigger is refused", || described().contains("left its date failed").then_some(()));
    team.run(&format!("submit load {DATE} -p then=id --wait")).exits(0);
    assert_eq!(team.state("load"), "failed");
    team.run("backfill load:id --at 2024-01-02 --wait").exits(0);
    team.run("dates load --from 2024-01-02 --to 2024-01-02").exits(0).prints("incomplete");
    assert_eq!(team.run("ls -q --workflow export").out, "");
}

#[test]
fn each_call_of_a_loop_counts_for_the_date_of_the_sub_workflow() {
    let team = Team::new();
    let script = "test $R = eu || sleep 1; test $R = us || test -e ~/fixed";
    team.apply(
        "part",
        &format!("params: {{r: eu}}\nenv: {{R: '${{{{ params.r }}}}'}}\nrun: {script}"),
    );
    let call = "workflow: {name: part, params: {r: '${{ item }}'}}";
    team.apply("all", &format!("{DAILY}\ntasks: [{{id: each, for_each: [eu, us], {call}}}]"));
    team.run(&format!("submit all {DATE} --wait")).exits(3);
    assert_eq!(team.state("part"), "failed");
    team.user.file("fixed", "");
    team.run("retry @last --wait").exits(0);
    assert_eq!([team.state("part"), team.state("all")], ["succeeded"; 2]);
    team.run(&format!("submit part {DATE} --wait")).exits(0);
    assert_eq!(team.state("all"), "stale");
}

#[test]
fn deleting_a_failed_rerun_leaves_its_date_failed() {
    let team = Team::new();
    team.user.file("loaded", "");
    team.apply("load", &format!("{DAILY}\n{LOAD}"));
    team.run(&format!("submit load {DATE} --wait")).exits(0);
    let failed = team.run(&format!("submit load {DATE} -p then=false --wait")).exits(3).word();
    let dry = team.run(&format!("submit load {DATE} --dry-run")).exits(7);
    dry.prints_stderr("failed this date with other parameters");
    team.run(&format!("delete run/{failed} --yes")).exits(0);
    team.run(&format!("describe {failed}")).exits(6);
    assert_eq!(team.state("load"), "failed");
    team.run(&format!("repair load {DAY} --yes --wait")).exits(0);
    assert_eq!(team.read("rows"), "whole\n");
}

#[test]
fn result_is_reused_only_with_the_values_that_it_received() {
    let team = Team::new();
    let file = |region: &str, items: &str| {
        format!(
            "{DAILY}\nparams: {{region: {region}}}\ntasks:\n\
             - {{id: env, environment: prod, run: echo env $R >> ~/log}}\n\
             - {{id: var, run: 'echo var $V >> ~/log', env: {{V: \"${{{{ vars['v'] }}}}\"}}}}\n\
             - {{id: each, for_each: {items}, run: echo each >> ~/log}}\n\
             - {{id: text, run: echo params.region vars.v >> ~/log}}\n\
             - {{id: last, needs: [env, var, each, text], run: exit 1}}"
        )
    };
    let set_environment = |text: &str| {
        let mut command = team.user.command("quorate environment set prod");
        assert!(command.arg(text).output().unwrap().status.success());
    };
    set_environment("R=${{ params.region }}");
    team.run("variable set v 1").exits(0);
    team.apply("etl", &file("eu", "[a]"));
    team.run("backfill etl --at 2024-01-01 --wait").exits(3);
    let plan = |work: &str| {
        let shown = team.run(&format!("repair etl {DAY} --dry-run")).exits(0).out;
        let tasks = shown.trim_end().split("; reuses ").next().unwrap();
        assert!(tasks.ends_with(&format!("  {work}last (failed)")), "{shown}");
    };
    team.run("variable set v 2").exits(0);
    plan("var (ran with other values: vars.v), ");
    team.run("variable set v 1").exits(0);
    plan("");
    team.apply("etl", &file("us", "[a]"));
    plan("env (ran with other values: params.region), ");
    team.apply("etl", &file("eu", "[b]"));
    plan("each (graph changed), ");
    team.apply("etl", &file("eu", "[a]"));
    set_environment("R=asia");
    plan("env (ran with other values: environment prod), ");

    team.user.file("log", "");
    let retry = format!("retry {} --wait --yes", team.newest("etl"));
    team.run(&retry).exits(3).prints_stderr("environment prod has changed");
    assert_eq!(team.read("log"), "env asia\n");
}

#[test]
fn loop_keeps_no_item_that_read_an_outdated_date() {
    let team = Team::new();
    let data = "params: {data: fixed}\nenv: {DATA: '${{ params.data }}'}";
    team.apply("sales", &format!("{DAILY}\n{data}\nrun: echo $DATA > ~/sales"));
    team.apply("rates", &format!("{DAILY}\nrun: 'true'"));
    team.apply(
        "revenue",
        "triggers: [{all: [sales, rates]}]\ntasks:\n- id: part\n  for_each: [eu, us]\n  \
         env: {R: '${{ item }}'}\n  run: test $R = eu || grep fixed ~/sales; cp ~/sales ~/$R",
    );
    team.run(&format!("submit rates {DATE} --wait")).exits(0);
    team.run(&format!("submit sales {DATE} -p data=broken --wait")).exits(0);
    let run = team.newest("revenue");
    team.run(&format!("wait {run}")).exits(3);
    team.run(&format!("submit sales {DATE} --wait")).exits(0);
    team.run(&format!("retry {run} --dry-run")).exits(0).prints_stderr("the data of sales");
    team.run(&format!("repair revenue {DAY} --yes --wait")).exits(0);
    assert_eq!([team.read("eu"), team.read("us")], ["fixed\n"; 2]);
}

#[test]
fn skipped_date_and_new_schedule_do_not_hide_a_failed_date() {
    let team = Team::new();
    let tasks = "env: {DAY: '${{ ds }}'}\ntasks:\n\
        - {id: fetch, exit_codes: {skip: 99}, run: test $DAY != 2024-01-02 || exit 99}\n\
        - {id: add, needs: fetch, depends_on_past: true, run: 'test -e ~/fixed; echo $DAY >> ~/log'}";
    team.apply("sum", &format!("{DAILY}\n{tasks}"));
    team.run("backfill sum --from 2024-01-01 --to 2024-01-02 --wait").exits(3);
    team.user.file("fixed", "");
    team.apply("sum", &format!("{}\n{tasks}", DAILY.replace("0 2", "0 3")));
    let third = team.run("submit sum --logical-time 2024-01-03T02:00").exits(0).word();
    team.explains(&third, "add in sum to succeed");
    assert_eq!(team.read("log"), "");
    team.run(&format!("repair sum {DAY} --yes --wait")).exits(0);
    team.run(&format!("wait {third}")).exits(0);
    assert_eq!(team.read("log"), "2024-01-01\n2024-01-03\n");
}

#[test]
fn limit_of_one_keeps_a_current_run_out_of_a_backfill() {
    let team = Team::new();
    team.apply(
        "staged",
        &format!(
            "{DAILY}\nconcurrency: 1\norder: sequential\nenv: {{DAY: '${{{{ ds }}}}'}}\ntasks:\n\
             - {{id: stage, run: echo $DAY > ~/staging}}\n\
             - id: check\n  run: echo in > ~/log; AWAIT ~/go\n\
             - {{id: publish, run: cat ~/staging >> ~/published}}"
        ),
    );
    team.run("backfill staged --from 2024-01-01 --to 2024-01-02").exits(0);
    team.awaits("log", "in\n");
    team.run("submit staged --logical-time 2024-01-05T02:00").exits(0);
    team.user.file("go", "");
    team.awaits("published", "2024-01-01\n2024-01-05\n2024-01-02\n");
}

#[test]
fn retry_of_a_parent_resumes_a_child_that_has_paid() {
    let team = Team::new();
    team.apply(
        "pay",
        "order: sequential\ntasks:\n- {id: pay, on_lost: fail, run: echo paid >> ~/log}\n\
         - {id: mail, run: 'echo mail >> ~/log; test $(grep -c mail ~/log) = 3'}",
    );
    team.apply("month", "tasks: [{id: call, workflow: pay}]");
    team.apply("year", "tasks: [{id: call, workflow: month, retry: {limit: 2, delay: 0s}}]");
    team.run("submit year --wait").exits(0);
    assert_eq!(team.read("log"), "paid\nmail\nmail\nmail\n");
}

#[test]
fn call_from_another_namespace_counts_for_no_date_and_replaces_no_run() {
    let team = Team::new();
    let limit = "concurrency: {limit: 1, on_conflict: replace}";
    team.apply("load", &format!("{DAILY}\n{limit}\n{LOAD}"));
    team.apply("export", "triggers: [{workflow: load}]\nrun: 'true'");
    team.run("namespace create shop").exits(0);
    team.run("namespace grant default call --to shop --workflow load").exits(0);
    let caller = "name: caller\ntasks: [{id: call, workflow: 'default::load'}]";
    team.run(&format!("--namespace shop apply -f {}", team.user.file("caller.yaml", caller)))
        .exits(0);
    let own = team.run(&format!("submit load {DATE} -p then=false")).exits(0).word();
    team.awaits("rows", "torn\n");
    let call = team.run(&format!("--namespace shop submit caller {DATE}")).exits(0).word();
    until("the call arrives", || (team.newest("load") != own).then_some(()));
    team.user.file("loaded", "");
    team.run(&format!("wait {own}")).exits(3);
    team.run(&format!("--namespace shop wait {call}")).exits(0);
    assert_eq!(team.state("load"), "failed");
    assert_eq!(team.run("ls -q --workflow export").out, "");
    team.run(&format!("repair load {DAY} --dry-run")).exits(0).prints("main (failed)");
}

#[test]
fn date_beside_the_schedule_needs_a_choice() {
    let team = Team::new();
    team.apply("up", &format!("{DAILY}\ntimezone: Asia/Shanghai\nrun: 'true'"));
    for words in ["submit up --logical-time 2024-01-02T00:00", "backfill up --at 2024-01-02T09:00"]
    {
        team.run(words).exits(7).prints_stderr("use 2024-01-02T02:00:00+08:00");
        team.run(&format!("{words} --separate-date")).exits(0);
    }
    for words in ["submit up --logical-time 2024-01-03", "backfill up --at 2024-01-04"] {
        assert!(!team.run(words).exits(0).err.contains("warning"), "{words}");
    }
}

#[test]
fn results_that_a_trigger_passes_are_data_of_the_date() {
    let team = Team::new();
    team.apply(
        "up",
        &format!(
            "{DAILY}\noutputs: {{rows: '${{{{ tasks.x.outputs.rows }}}}'}}\n\
             tasks: [{{id: x, run: 'echo rows=$(cat ~/source) >> $QUORATE_OUTPUT'}}]"
        ),
    );
    team.apply(
        "down",
        "params: {rows: 0}\ntriggers: {workflow: up, params: {rows: '${{ event.outputs.rows }}'}}\n\
         env: {N: '${{ params.rows }}'}\nrun: echo in $N >> ~/log; AWAIT ~/go-$N; echo $N > ~/rows",
    );
    let load = |rows| {
        team.user.file("source", rows);
        team.run(&format!("submit up {DATE} --wait")).exits(0);
    };
    load("10");
    team.awaits("log", "in 10\n");
    let old = team.newest("down");
    team.user.file("go-20", "");
    load("20");
    let new = until("it fires", || Some(team.newest("down")).filter(|id| *id != old));
    team.run(&format!("why {new}")).prints(&old);
    team.user.file("go-10", "");
    team.run(&format!("wait {new}")).exits(0);
    assert_eq!(team.read("rows"), "20\n");

    let retried = team.run(&format!("retry {old} --all --wait")).exits(0);
    assert!(retried.err.contains("the trigger has fired again"), "{retried:?}");
    assert_eq!(team.read("log"), "in 10\nin 20\nin 20\n");
    for words in [format!("submit down {DATE}"), "backfill down --at 2024-01-01".to_owned()] {
        team.run(&format!("{words} --wait")).exits(0);
    }
    assert_eq!(team.read("log"), format!("in 10\n{}", "in 20\n".repeat(4)));
}

#[test]
fn parent_does_not_resume_a_child_whose_results_were_replaced() {
    let team = Team::new();
    team.apply(
        "child",
        &format!(
            "{DAILY}\ntasks:\n- {{id: x, run: 'echo rows=$(cat ~/source) >> $QUORATE_OUTPUT'}}\n\
             - {{id: y, needs: x, env: {{N: '${{{{ tasks.x.outputs.rows }}}}'}},\n   \
             run: 'test $N = 20 -o -e ~/rows && echo $N > ~/rows'}}"
        ),
    );
    team.apply("parent", &format!("{DAILY}\ntasks: [{{id: call, workflow: child}}]"));
    team.user.file("source", "10");
    team.run(&format!("submit parent {DATE} --wait")).exits(3);
    team.user.file("source", "20");
    team.run("backfill child --at 2024-01-01 --wait").exits(0);
    team.run(&format!("repair parent {DAY} --yes --wait")).exits(0);
    assert_eq!(team.read("rows"), "20\n");
    assert_eq!(team.state("parent"), "succeeded");
}

#[test]
fn rerun_of_a_child_does_not_read_the_failed_date_of_its_caller() {
    let team = Team::new();
    team.apply("up", &format!("{DAILY}\nrun: test ! -e ~/broken"));
    team.apply("child", "run: test -e ~/broken && echo read >> ~/log");
    team.apply(
        "parent",
        "tasks:\n- {id: ready, wait: {workflow: up, logical_time: same_day}}\n\
         - {id: call, needs: ready, workflow: child}",
    );
    team.run(&format!("submit up {DATE} --wait")).exits(0);
    team.run(&format!("submit parent {DATE} --wait")).exits(3);
    let child = team.run(&format!("ls -q --of {}", team.newest("parent"))).exits(0).word();
    team.user.file("broken", "");
    team.run(&format!("submit up {DATE} --wait")).exits(3);
    let refused = team.run(&format!("retry {child} --wait")).exits(7);
    assert!(refused.err.contains("its caller parent reads up"), "{refused:?}");
    assert_eq!(team.read("log"), "");
    team.run(&format!("retry {child} --ignore-upstream --wait")).exits(0);
    assert_eq!(team.read("log"), "read\n");
}
