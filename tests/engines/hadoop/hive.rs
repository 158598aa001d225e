//! `sql` tasks on Hive's own engine behind Kerberos, judged by `beeline` and the warehouse's files.

use std::fs;
use std::process::{Command, Stdio};

use quorate_test_support::environment::tools;
use quorate_test_support::minio::files_under;
use quorate_test_support::skip::{missing, skipped};

use super::{Kdc, assert_contains, await_end, daemon, free_port};
use crate::harness::Rig;
use crate::user::Running;

/// These jars lack a class that each insert asks.
const PROXY: &str = "package org.apache.hadoop.hive.llap.io.api;
public class LlapProxy { public static boolean isDaemon() { return false; } }";

const OFF: &str = "hive.cbo.enable hive.metastore.schema.verification hive.server2.enable.doAs \
    hive.stats.autogather hive.exec.submitviachild hive.exec.submit.local.task.via.child";

struct Hive {
    rig: Rig,
    kdc: Kdc,
    _process: Running,
}

fn site<'k>(settings: impl IntoIterator<Item = (&'k str, &'k str)>) -> String {
    let property =
        |(name, value)| format!("<property><name>{name}</name><value>{value}</value></property>");
    format!(
        "<configuration>{}</configuration>",
        settings.into_iter().map(property).collect::<Vec<_>>().concat()
    )
}

impl Hive {
    fn start() -> Option<Self> {
        Self::with_proxy(PROXY)
    }

    fn with_proxy(proxy: &str) -> Option<Self> {
        let (jars, java) = (tools().join("hive/pyspark/jars"), tools().join("java-8/bin"));
        if !jars.exists() {
            return missing("Hive (see .ci/install full)");
        }
        let (kdc, rig, port) = (Kdc::start()?, Rig::with_lease("5s"), free_port().to_string());
        let (folder, jars) = (rig.shared(), jars.display());
        let [warehouse, scratch, logs] =
            ["warehouse", "scratch", "logs"].map(|it| folder.join(it).display().to_string());
        let (principal, keytab) = ("hive/localhost@TEST.LOCAL", kdc.path("hive"));
        let settings = [
            ("hive.server2.thrift.bind.host", "127.0.0.1"),
            ("hive.server2.thrift.port", &port),
            ("hive.server2.webui.port", "0"),
            ("hive.server2.authentication", "KERBEROS"),
            ("hive.server2.authentication.kerberos.principal", principal),
            ("hive.server2.authentication.kerberos.keytab", &keytab),
            ("hive.server2.logging.operation.log.location", &logs),
            ("hive.metastore.warehouse.dir", &warehouse),
            ("hive.exec.scratchdir", &scratch),
            ("hadoop.tmp.dir", &scratch),
            ("yarn.resourcemanager.principal", principal),
            ("datanucleus.schema.autoCreateAll", "true"),
            ("mapreduce.task.io.sort.mb", "10"),
        ];
        let off = OFF.split(' ').map(|name| (name, "false"));
        fs::write(folder.join("hive-site.xml"), site(settings.into_iter().chain(off))).unwrap();
        fs::write(
            folder.join("core-site.xml"),
            site([("hadoop.security.authentication", "kerberos")]),
        )
        .unwrap();
        fs::write(folder.join("LlapProxy.java"), proxy).unwrap();
        let mut javac = Command::new(java.join("javac"));
        Running::of(
            javac.args(["-d", ".", "LlapProxy.java"]).current_dir(&folder).stdin(Stdio::null()),
        )
        .ends()
        .exits(0);
        let flags = format!(
            "-Xverify:none -Xmx700m -Djava.security.krb5.conf={} -cp {}:{jars}/*",
            kdc.path("krb5.conf"),
            folder.display()
        );
        let mut server = Command::new(java.join("java"));
        server.args(flags.split(' ')).arg("org.apache.hive.service.server.HiveServer2");
        let process = daemon(server.current_dir(&folder), &folder.join("hive.log"));
        let launch = format!(
            "set -f; exec {} {flags} org.apache.hive.beeline.BeeLine",
            java.join("java").display()
        );
        rig.program("beeline", &format!("{launch} \"$@\""));
        rig.until("Hive listens", || {
            std::net::TcpStream::connect(format!("127.0.0.1:{port}")).ok()
        });
        let url = format!("jdbc:hive2://127.0.0.1:{port}/default;principal={principal}");
        kdc.connect(&rig, "dw", &format!("{url} --jar {jars}"));
        Some(Self { rig, kdc, _process: process })
    }

    fn submit(&self, keys: &str) -> String {
        self.rig.submit(&format!("environment: kerberos\ntasks: [{{id: job, {keys}}}]"))
    }

    fn sql(&self, query: &str) -> String {
        self.submit(&format!("sql: {{connection: dw, query: {query:?}}}"))
    }

    /// Returns the lines of a table's files.
    fn rows(&self, table: &str) -> Vec<String> {
        let folder = self.rig.shared().join("warehouse").join(table);
        let files = files_under(&folder).into_iter().filter(|it| !it.contains('.'));
        let text: String =
            files.map(|file| fs::read_to_string(folder.join(file)).unwrap()).collect();
        let mut rows: Vec<_> = text.lines().map(str::to_owned).collect();
        rows.sort();
        rows
    }
}

/// Combines settings, comments and values that other dialects would read differently.
fn script(table: &str) -> String {
    let before = [
        "",
        "set mapreduce.job.name=sales#daily;\n",
        "-- it's a note; no more\n",
        "set hivevar:day=03;\nset hivevar:all=/in/*;\n",
    ];
    let values = [r"'a#b'", r"'it\'s'", r#""x:y""#, r"'a--b'", r"'a\\b'", "'${hivevar:day}'"];
    let cases = before.iter().cycle().zip(values).enumerate();
    let insert = |(at, (before, value))| {
        format!("{before}insert into table {table} select {at}, {value};\n")
    };
    format!(
        "create table {table} (`n#` int, s string);\n{}",
        cases.map(insert).collect::<Vec<_>>().concat()
    )
}

#[test]
#[ignore = "long"]
fn scripts_leave_the_rows_of_beeline_and_failures_say_why() {
    let Some(hive) = Hive::start() else { return skipped() };
    let rig = &hive.rig;
    let _worker = rig.worker("w", &[], &[]);
    let beeline = format!("uses: hive, connection: dw, with: {{sql: {:?}}}", script("theirs"));
    await_end(rig, &hive.submit(&beeline), "succeeded");
    await_end(rig, &hive.sql(&script("ours")), "succeeded");
    assert_eq!((hive.rows("ours").len(), hive.rows("ours")), (6, hive.rows("theirs")));
    assert_contains(&hive.kdc.log(), "etl@TEST.LOCAL for hive/localhost@TEST.LOCAL");

    let copy = "copy: {from: {connection: dw, query: select * from ours}, to: {csv: rows.csv}}";
    assert_contains(&await_end(rig, &hive.submit(copy), "succeeded"), "6 rows");
    let sensor = |limit: &str| {
        let check = "sql: {connection: dw, query: select 1 from ours}";
        hive.submit(&format!("wait: {{{check}, poll: 1s, timeout: 2s, poll_timeout: {limit}}}"))
    };
    await_end(rig, &sensor("2m"), "succeeded");
    let hurried = sensor("1s");
    rig.finished(&hurried);
    assert_contains(&rig.why(&hurried), "raise `poll_timeout`");

    let zoned = hive.submit("sql: {connection: dw, timezone: Asia/Tokyo, query: select 1}");
    assert_contains(
        &await_end(rig, &zoned, "succeeded"),
        "refused hive.local.time.zone=Asia/Tokyo",
    );

    let failing =
        "insert into table ours select 9, assert_true(n0 > 99) from (select `n#` n0 from ours) t";
    let run = hive.submit(&format!(
        "retry: {{limit: 1, delay: 1s}}, sql: {{connection: dw, query: {failing:?}}}"
    ));
    assert_contains(&await_end(rig, &run, "failed"), "server log: ");
    assert_eq!(rig.task(&run, "job")["attempts"][1]["state"], "failed");
    assert_eq!(hive.rows("ours").len(), 6);
}

#[test]
#[ignore = "long"]
fn cancel_and_a_killed_worker_leave_no_rows() {
    let Some(hive) = Hive::start() else { return skipped() };
    let rig = &hive.rig;
    let mut worker = rig.worker("w", &[], &[]);
    await_end(rig, &hive.sql("create table slow (s string)"), "succeeded");
    let insert = "insert into table slow select reflect('java.lang.Thread', 'sleep', 15000L + n) from (select 0 n) t";
    let begin = || {
        let run =
            hive.submit(&format!("on_lost: fail, sql: {{connection: dw, query: {insert:?}}}"));
        rig.until("the job runs", || rig.logs(&run, "job").contains("Job running").then_some(()));
        run
    };
    let cancelled = begin();
    rig.quorate(&format!("cancel {cancelled}")).exits(0);
    rig.finished(&cancelled);
    let lost = begin();
    let _next = rig.worker("next", &[], &[]);
    worker.kill();
    await_end(rig, &lost, "failed");
    // This insert ends after the others would have.
    await_end(rig, &begin(), "succeeded");
    assert_eq!(hive.rows("slow").len(), 1);
}

/// Hive then answers with the state of a lost connection, and a negative number.
#[test]
#[ignore = "long"]
fn crash_of_a_job_is_a_failure_that_is_retried() {
    let Some(hive) = Hive::with_proxy("class Other {}") else { return skipped() };
    let rig = &hive.rig;
    let _worker = rig.worker("w", &[], &[]);
    await_end(rig, &hive.sql("create table t (n int)"), "succeeded");
    let insert = "sql: {connection: dw, query: insert into table t select 5}";
    let run = hive.submit(&format!("retry: {{limit: 1, delay: 1s}}, {insert}"));
    assert_contains(&await_end(rig, &run, "failed"), "return code -101");
    assert_eq!(rig.task(&run, "job")["attempts"][1]["state"], "failed");
}
