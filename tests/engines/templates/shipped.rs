//! The commands that the shipped templates run. The tools are stand-ins that print their arguments.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;

use crate::user::{Ran, User};

/// Prints the program's name and arguments, with the contents of scratch files in place of paths.
const ECHO: &str = r#"line=${0##*/}
for word; do
  file=${word#file://}
  case $file in /*/.[a-z]*) [ ! -f "$file" ] || word="@$(tr '\n' / < "$file")" ;; esac
  line="$line <$word>"
done
echo "$line"
"#;

struct Tools {
    user: User,
}

impl Tools {
    fn new() -> Self {
        let user = User::new();
        fs::create_dir(user.home.path().join("bin")).unwrap();
        Self { user }
    }

    /// Adds a project file, which the worker copies before it runs.
    fn add(&self, name: &str, script: &str) {
        let file = self.user.file(&format!("bin/{name}"), &format!("#!/bin/sh\n{script}"));
        fs::set_permissions(file, fs::Permissions::from_mode(0o755)).unwrap();
    }

    /// The file in which a stand-in keeps the engine's state.
    fn state(&self) -> PathBuf {
        self.user.home.path().join("engine")
    }

    /// Runs the tasks. `out` has both streams.
    fn run(&self, tasks: &str) -> Ran {
        let env = format!("env: {{STATE: {}}}", self.state().display());
        let file =
            self.user.file("w.yaml", &format!("files: bin\npath: bin\n{env}\ntasks:{tasks}"));
        let ran = self.user.run(&format!("quorate run {file}"));
        Ran { out: format!("{}{}", ran.out, ran.err), ..ran }
    }
}

#[test]
fn scripts_pass_their_inputs_to_the_tools() {
    let tools = Tools::new();
    let results = r#"mkdir target; echo '{"metadata": {}}' > target/sources.json"#;
    tools.add("dbt", &format!("{results}\n{ECHO}"));
    for name in ["beeline", "seatunnel.sh", "sqoop", "hadoop", "sql-client.sh"] {
        tools.add(name, ECHO);
    }
    let tasks = "
- id: a
  uses: dbt
  with: {command: source freshness, select: [a+, 'tag:b'], vars: {n: 1}, threads: 2, args: [-x]}
- id: b
  uses: hive
  with: {sql: select 1, url: 'jdbc:hive2://h/;a=b', user: u, password: p w, vars: {d: a b}}
- id: c
  uses: seatunnel
  with: {config: 'env {}', master: local, variables: {day: 2026-01-02}}
- id: d
  uses: sqoop
  with: {tool: import, connect: 'jdbc:x', password: p w, conf: {k: v}, args: [--table, t]}
- id: e
  uses: hadoop-jar
  with: {jar: a.jar, class: Main, queue: q, args: [in put]}
- id: f
  uses: flink-sql
  with: {sql: select 1, init: set a=b;, conf: {k: v}}
";
    tools
        .run(tasks)
        .exits(0)
        .prints(r#"dbt <source> <freshness> <--threads> <2> <--select> <a+ tag:b> <--vars> <{"n":1}> <-x>"#)
        .prints("beeline <-f> <@select 1/;/> <-u> <jdbc:hive2://h/;a=b> <-n> <u> <-w> <@p w> <--hivevar> <d=a b>")
        .prints("seatunnel.sh <--config> <@env {}/> <--master> <local> <--variable> <day=2026-01-02>")
        .prints("sqoop <import> <-D> <k=v> <--connect> <jdbc:x> <--password-file> <@p w> <--table> <t>")
        .prints("hadoop <jar> <a.jar> <Main> <-D> <mapreduce.job.queuename=q> <in put>")
        .prints("sql-client.sh <embedded> <-Dtable.dml-sync=true> <-f> <@select 1/;/> <-i> <@set a=b;/> <-Dk=v>");
}

#[test]
fn launchers_that_use_a_shell_get_no_code() {
    let tools = Tools::new();
    tools.add("datax.py", "");
    // Like datax.py, this runs its options through a shell.
    tools.add("python", r#"sh -c "java ${2#--jvm=} ${3#--params=} $4""#);
    tools.add("java", ECHO);
    tools.add("seatunnel.sh", ECHO);
    let tasks = r#"
- id: a
  uses: datax
  with: {job: '{}', jvm: -Xms1g -Xmx2g, params: {where: "d = '$(echo no)' & x"}}
- {id: b, uses: seatunnel, with: {config: a, variables: {day: $(echo no)}}}
"#;
    tools
        .run(tasks)
        .exits(3)
        .prints("java <-Xms1g> <-Xmx2g> <-Dwhere=d = '$(echo no)' & x> <@{}>")
        .prints("would misread the value of day");
}

#[test]
fn failed_flink_statement_fails_the_task() {
    let tools = Tools::new();
    tools.add("sql-client.sh", "echo '[ERROR] Could not execute SQL statement. Reason:'");
    tools.run(" [{id: a, uses: flink-sql, with: {sql: a}}]").exits(3).prints("a statement failed");
}

#[test]
fn tool_that_exits_with_zero_without_its_work_fails_the_task() {
    let tools = Tools::new();
    for name in ["dbt", "seatunnel.sh", "python", "datax.py"] {
        tools.add(name, r#"echo "$SAYS""#);
    }
    for name in ["sqoop", "hadoop"] {
        tools.add(name, r#"echo "$SAYS" >&2"#);
    }
    let empty = "";
    let (dropped, killed) = ("读写失败总数     :     12", "Job job_17_01 failed with state KILLED");
    let cases = [
        ("dbt", "select: [a]", empty, Some("matches no node")),
        ("dbt", "select: [' ']", empty, Some("is blank")),
        ("dbt", "select: [a], allow_empty: true", empty, None),
        ("dbt", "select: ['state:modified']", empty, None),
        ("datax", "job: '{}'", dropped, Some("dropped 12 records")),
        ("datax", r#"job: '{"errorLimit": {"record": 20}}'"#, dropped, None),
        ("seatunnel", "config: a", "- Job (7) end with state CANCELED", Some("ended as CANCELED")),
        ("seatunnel", "config: a", "- Job (7) end with state FINISHED", None),
        ("seatunnel", "config: a, deploy_mode: run-application", "", Some("or set detached")),
        ("sqoop", "tool: import", "Merge MapReduce job failed!", Some("were not merged")),
        ("hadoop-jar", "jar: a.jar", killed, Some("the program exited with 0, but")),
    ];
    for (uses, with, says, error) in cases {
        let ran = tools
            .run(&format!(" [{{id: a, uses: {uses}, with: {{{with}}}, env: {{SAYS: {says:?}}}}}]"));
        ran.exits(if error.is_some() { 3 } else { 0 }).prints(error.unwrap_or("succeeded"));
    }
}

#[test]
fn incomplete_flink_sql_is_completed_or_refused_before_it_runs() {
    let tools = Tools::new();
    tools.add("sql-client.sh", ECHO);
    for (sql, code, expected) in [
        ("a;\nb 'c;", 3, "line 2 lacks a closing '"),
        ("a; /* b;", 3, "line 1 lacks a closing */"),
        ("execute statement set\nbegin a;", 3, "lacks its END"),
        ("BEGIN STATEMENT SET; a case b end;", 3, "lacks its END"),
        ("begin statement set; a '--''/*'; end -- it's;", 0, "it's;/;/>"),
        ("a; /* it's */", 0, "it's *//>"),
    ] {
        let task = format!(" [{{id: a, uses: flink-sql, with: {{sql: {sql:?}}}}}]");
        let ran = tools.run(&task).exits(code).prints(expected);
        assert_eq!(ran.out.contains("<embedded>"), code == 0, "{sql}");
    }
}

#[test]
fn detached_flink_job_fails_unless_its_whole_program_was_submitted() {
    let tools = Tools::new();
    let curl = r#"for url; do :; done
if [ -e "$STATE" ]; then printf '{"name":"a","state":"FINISHED"}\n200'
else printf '{"errors":["NotFoundException: Job %s not found"]}\n404' "${url##*/}"; fi"#;
    tools.add("curl", curl);
    let task =
        " [{id: a, uses: flink-detached, with: {url: 'http://flink.example:81/', jar: a.jar}}]";
    for (flink, code, expected) in [
        (r#"touch "$STATE""#, 0, "<-Drest.address=flink.example> <-Drest.port=81>"),
        (r#"touch "$STATE"; exit 1"#, 3, "the program failed after it had submitted job"),
        ("exit 1", 3, "submitted no job and exited with code 1"),
    ] {
        tools.add("flink", &format!("{ECHO}{flink}"));
        tools.run(task).exits(code).prints(expected);
        drop(fs::remove_file(tools.state()));
    }
}

#[test]
fn flink_application_is_found_by_its_yarn_tag() {
    let tools = Tools::new();
    let flink = r#"[ "$1" != --help ] || exec echo 'Action "run-application"'
for word; do case $word in -Dyarn.tags=*) echo "${word#*=}" > "$STATE" ;; esac; done
"#;
    tools.add("flink", &format!("{flink}{ECHO}"));
    let yarn = r#"if [ "$2" = -list ]; then
  echo "Total number of applications (tags: [$6]):1"
  ! grep -qs "^$6,mine$" "$STATE" || printf 'application_17_0001\tname\tApache Flink\n'
else
  printf 'Application Report : \n\tState : FINISHED\n\tFinal-State : RESULT\n'
fi"#;
    let task =
        " [{id: a, uses: flink-yarn, with: {jar: a.jar, slots: 2, conf: {yarn.tags: mine}}}]";
    for (result, code) in [("SUCCEEDED", 0), ("FAILED", 3)] {
        tools.add("yarn", &yarn.replace("RESULT", result));
        let options = "<--target> <yarn-application> <-Dtaskmanager.numberOfTaskSlots=2>";
        tools
            .run(task)
            .exits(code)
            .prints(&format!("flink <run-application> <--detached> {options}"))
            .prints("submitted job application_17_0001");
    }
}

#[test]
fn flink_program_fails_for_a_job_that_the_cluster_forgets_meanwhile() {
    let tools = Tools::new();
    let curl = r#"for url; do :; done
case $url in
*/overview | */exceptions) printf '{}\n200' ;;
*) if mkdir "$STATE"; then printf '{"state":"FAILED"}\n200'
   else printf 'NotFoundException %s\n404' "$url"; fi ;;
esac"#;
    tools.add("curl", curl);
    let flink = r#"printf 'Job has been submitted with JobID %032d\n' 7
until [ -e "$STATE" ]; do sleep 0.1; done; sleep 1"#;
    tools.add("flink", flink);
    let task = " [{id: a, uses: flink, with: {url: 'http://flink.example:81', jar: a.jar}}]";
    let ran = tools.run(task).exits(3).prints("the Flink job failed");
    assert!(!ran.out.contains("Killed"), "{}", ran.out);
}

#[test]
fn flink_program_does_not_succeed_if_the_cluster_has_lost_its_job() {
    let tools = Tools::new();
    let curl = r#"for url; do :; done
case $url in */overview) printf '{}\n200' ;; *) printf 'NotFoundException %s\n404' "$url" ;; esac"#;
    tools.add("curl", curl);
    tools.add("flink", r"printf 'Job has been submitted with JobID %032d\n' 7");
    let with = "with: {url: 'http://flink.example:81', jar: a.jar}";
    let task = format!(" [{{id: a, uses: flink, on_lost: fail, {with}}}]");
    tools.run(&task).exits(3).prints("no longer knows job");
}
