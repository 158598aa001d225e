//! A team uses the whole product with its own token. `default` has workflows of the same names,
//! which must never run.

use std::fs;

use super::{Site, hinted};
use crate::user::Ran;

const SETTINGS: &str = "\
pools: {db: 2}
calendars: {days: {include: MON-SUN}}
variables: {region: asia}
environments: {tools: {env: {UNIT: yuan}}}
channels: {ops: {kind: log}}
";

const ORDERS: &str = "\
schedule: {cron: 0 2 * * *, calendar: days, paused: true}
files: [rows.txt]
environment: tools
alerts: [{when: failure, to: ops}]
tasks:
  - id: extract
    pool: db
    run: cp rows.txt out.txt; echo extracted; RECORD extract ${{ ds }} ${{ vars.region | shell_quote }} $UNIT
    artifacts: [out.txt]
  - id: load
    needs: extract
    inputs: [extract]
    run: test ${{ ds }} != 2026-03-02 -o -e SHARED/fixed && RECORD load ${{ ds }} $(cat out.txt)
";

const REPORT: &str = "\
schedule: {cron: 0 2 * * *, paused: true}
tasks:
  - {id: ready, wait: {workflow: orders}}
  - id: write
    needs: ready
    run: RECORD report ${{ ds }}
";

const SHOPS: &str = "\
tasks:
  - {id: each, for_each: [a, b], workflow: {name: shop, params: {id: '${{ item }}'}}}
  - {id: sign, needs: each, approval: 'Publish?'}
";

const SHOP: &str = "params: {id: none}
run: echo counted; test ${{ params.id | shell_quote }} = a -o -e SHARED/open && RECORD shop ${{ params.id | shell_quote }}
";

const RANGE: &str = "--from 2026-03-01 --to 2026-03-02";

struct Team {
    site: Site,
    token: String,
    /// Whether commands use full names, and select no namespace.
    has_full_names: bool,
}

impl Team {
    /// Runs a command, in which `%` precedes each name.
    fn run(&self, words: &str) -> Ran {
        if self.has_full_names {
            return self.unselected(&words.replace('%', "销售::"));
        }
        self.selected(&words.replace('%', ""))
    }

    fn selected(&self, words: &str) -> Ran {
        self.unselected(&format!("--namespace 销售 {words}"))
    }

    fn unselected(&self, words: &str) -> Ran {
        self.site.with_token(&self.token, words)
    }

    fn deploy(has_full_names: bool) -> Self {
        let site = Site::new(&["销售"]);
        site.write("quorate.project.yaml", SETTINGS);
        site.write("rows.txt", "12");
        site.write(
            "slow.yaml",
            "run: trap 'RECORD stopped; exit 1' TERM; RECORD slow; sleep 600 & wait",
        );
        for (name, text) in
            [("orders", ORDERS), ("report", REPORT), ("shops", SHOPS), ("shop", SHOP)]
        {
            site.write(&format!("{name}.yaml"), text);
        }
        site.admin("apply .").exits(0);
        site.admin("variable set region wrong").exits(0);
        site.write("quorate.project.yaml", &format!("namespace: 销售\n{SETTINGS}"));
        let team = Self { token: site.token("author", "销售"), site, has_full_names };
        let applied = team.run("apply . --prune").exits(0).prints("销售::orders");
        assert!(!applied.err.contains("warning"), "{}", applied.err);
        team.run("diff .").exits(0);
        team.run("diff %report report.yaml").exits(0);
        team
    }

    fn backfill_and_repair(&self) {
        let site = &self.site;
        self.run(&format!("backfill %orders {RANGE} --wait")).exits(3);
        self.run(&format!("dates %orders {RANGE}")).exits(0).prints("failed");
        site.touch("fixed");
        self.run(&format!("repair %orders {RANGE} --downstream --wait --yes")).exits(0);
        let extracted = ["销售 extract 2026-03-01 asia yuan", "销售 extract 2026-03-02 asia yuan"];
        assert_eq!(site.ledger("extract"), extracted);
        assert_eq!(site.ledger("load"), ["销售 load 2026-03-01 12", "销售 load 2026-03-02 12"]);
        assert_eq!(site.ledger("report 2026-03-02"), ["销售 report 2026-03-02"]);
        site.write("rows.txt", "13");
        self.run("apply .").exits(0).prints("v2");
        self.run("backfill %orders:main --at 2026-03-03 --dependents --wait").exits(0);
        assert_eq!(
            site.ledger("03-03")[1..],
            ["销售 load 2026-03-03 13", "销售 report 2026-03-03"]
        );
        self.run("restore %orders 1").exits(0);
    }

    fn rerun_and_cancel(&self) {
        let site = &self.site;
        let submitted = self.run("submit %shops").exits(0);
        let failed = self.unselected(hinted(&submitted.err)).exits(3);
        self.run("logs @last").exits(0).prints("counted");
        self.run("describe @last").exits(0).prints("销售::shops");
        site.touch("open");
        self.unselected(hinted(&failed.err)).exits(0);
        crate::user::until("the approval", || {
            (self.run("approve @last sign").code == Some(0)).then_some(())
        });
        self.run("wait @last").exits(0);
        assert_eq!(site.ledger("shop"), ["销售 shop a", "销售 shop b"]);

        for (count, cancel) in [(1, "cancel @last"), (2, "bulk cancel -W %slow --yes")] {
            self.run("submit %slow").exits(0);
            site.wait_for("slow", count);
            self.run("why @last").exits(0);
            self.run(cancel).exits(0);
            self.run("wait @last").exits(4);
            assert_eq!(site.ledger("销售 stopped").len(), count);
        }
    }

    fn inspect(&self) {
        self.run("submit %orders --logical-time 2026-03-04T02:00:00Z --watch").exits(0);
        for (words, wanted) in [
            ("artifacts get @last out.txt --stdout", "12"),
            ("logs -W %orders --grep extracted", "extracted"),
            ("ls -W %orders", "销售::orders"),
            ("describe %orders", "rows.txt"),
            ("graph %orders@1 -o dot", "extract"),
            ("retention %orders", ""),
            ("pause %orders", ""),
            ("resume %orders", ""),
            ("amend @last -m checked", ""),
            ("schedule ls %orders", "销售::orders"),
            ("schedule next %orders", "02:00"),
            ("schedule next orders.yaml", "02:00"),
            ("schedule history %orders", ""),
            ("why %orders@2026-03-01T02:00", "Backfill"),
            ("get pool/%db", "销售::db"),
            ("variable get %region", "asia"),
            ("environment set %tools A=1", "tools"),
            ("calendar get %days", "MON"),
            ("channel test %ops", ""),
            ("secret set %KEY", "KEY"),
            ("secret rm %KEY", ""),
        ] {
            self.run(words).exits(0).prints(wanted);
        }
        for kind in
            ["runs", "workflows", "schedules", "backfills", "pools", "channels", "variables"]
        {
            let rows = self.selected(&format!("ls {kind} -o wide")).exits(0).prints("销售::").out;
            assert!(rows.lines().skip(1).all(|row| row.contains("销售::")), "{rows}");
        }
        let missing = self.selected("submit ordres").exits(6);
        self.unselected(hinted(&missing.err)).exits(0).prints("销售::orders");
        let exported = self.run("get workflow/%report -o template={{source}}").exits(0).out;
        let file = fs::read_to_string(self.site.path("report.yaml")).unwrap();
        assert_eq!(exported.trim_end(), file.trim_end());
    }

    fn restore_a_backup(&mut self) {
        self.unselected("snapshot save ../backup").exits(8);
        self.site.admin("snapshot save ../backup").exits(0);
        self.site.server = None;
        self.site.admin("snapshot restore ../backup --data ../second --no-pause").exits(0);
        self.site.start("second");
        self.run(&format!("repair %orders {RANGE}")).exits(0).prints_stderr("nothing to repair");
        self.run("retry @last --all --wait").exits(0);
        assert_eq!(self.site.ledger("load 2026-03-04"), ["销售 load 2026-03-04 12"; 2]);
        self.unselected("submit orders").exits(8);
    }

    fn schedule_and_delete(&self) {
        self.site.write("tick.yaml", "schedule: {every: 1s, paused: true}\nrun: RECORD tick");
        self.run("apply tick.yaml").exits(0);
        self.unselected(hinted(&self.run("schedule next %tick").exits(0).err)).exits(0);
        self.site.wait_for("销售 tick", 1);
        self.run("delete %tick %shop --yes").exits(1).prints_stderr("销售::shop is in use");
        self.run("delete %tick %shop %shops --yes").exits(0);
        self.site.admin("describe shop").exits(0);
        assert_eq!(self.site.ledger(""), self.site.ledger("销售 "));
    }
}

fn tour(has_full_names: bool) {
    let mut team = Team::deploy(has_full_names);
    team.backfill_and_repair();
    team.rerun_and_cancel();
    team.inspect();
    team.restore_a_backup();
    team.schedule_and_delete();
}

#[test]
fn team_uses_the_whole_product_in_its_namespace() {
    tour(false);
}

#[test]
fn full_names_and_ids_need_no_selection() {
    tour(true);
}
