//! Accepting warnings by name, in a workflow and in its project.

use super::Repo;

const PROJECT: &str = "quorate.project.yaml";

#[test]
fn project_accepts_a_warning_for_the_workflows_below_it() {
    let repo = Repo::new(&[("team/w.yaml", "env: {OUT: $HOME}\nrun: 'true'\n")]);
    let strict = "quorate validate --strict team/w.yaml";
    repo.run(strict).exits(1).prints("[literal-env-variable]");
    repo.write(PROJECT, "accept_warnings: [literal-env-varaible]\n");
    repo.run(strict).exits(1).prints("did you mean `literal-env-variable`?");
    repo.run("quorate run team/w.yaml").exits(1).prints_stderr("did you mean");
    repo.write(PROJECT, "accept_warnings: [literal-env-variable, skipped-subdirectory]\n");
    for line in [strict, "quorate validate --strict .", "quorate run team/w.yaml"] {
        repo.run(line).exits(0).has_no_remark();
    }
}

#[test]
fn workflow_accepts_a_warning_only_for_itself() {
    let needy = "secrets: [KEY]\nrun: ./job.sh\n";
    let accepting = format!("{needy}accept_warnings: [missing-setting, unshipped-file]\n");
    let repo = Repo::with_server(&[("a.yaml", &accepting), ("b.yaml", needy), ("job.sh", "")]);
    repo.run("quorate apply a.yaml").exits(0).has_no_remark();
    let both = repo.run("quorate apply .").exits(1).prints_stderr("b.yaml:2");
    assert_eq!(both.err.matches("[unshipped-file]").count(), 1, "{both:#?}");
    repo.write("b.yaml", &format!("{needy}accept_warnings: unshipped-file\n"));
    repo.run("quorate apply .").exits(0).prints_stderr("warning: b uses missing secret");
}

#[test]
fn mistake_is_refused_by_every_way_in_until_the_project_accepts_it() {
    let repo = Repo::with_server(&[("w.yaml", "run: echo sales_{{ ds }}.csv\n")]);
    for line in ["apply w.yaml", "submit w.yaml", "submit w.yaml --no-save", "run w.yaml"] {
        repo.run(&format!("quorate {line}")).exits(1).prints_stderr("[foreign-syntax]");
    }
    let put = "quorate api PUT /v1/workflows/w --data @w.yaml";
    assert!(format!("{:?}", repo.run(put).exits(1)).contains("another tool's syntax"));
    assert_eq!(repo.stored(), "");
    repo.write(PROJECT, "accept_warnings: foreign-syntax\n");
    repo.run("quorate submit w.yaml --watch").exits(0).prints("sales_{{ ds }}.csv");
}

#[test]
fn warning_of_the_server_is_named_and_can_be_accepted() {
    let daily = "schedule: {cron: 0 2 * * *, paused: true}\nrun: 'true'\n";
    let list = "accept_warnings: unscheduled-date\n";
    let repo = Repo::with_server(&[("a.yaml", &format!("{daily}{list}")), ("b.yaml", daily)]);
    repo.run("quorate apply .").exits(0);
    let submit = |name: &str, day: u8| {
        let line = format!("quorate submit {name} --logical-time 2026-01-0{day}T05:00:00Z -o json");
        repo.run(&line)
    };
    submit("b", 1).exits(7).prints_stderr("add unscheduled-date to the workflow's");
    assert!(!submit("a", 1).exits(0).has_no_remark().out.contains("unscheduled-date"));
    repo.write(PROJECT, list);
    repo.run("quorate apply .").exits(0);
    submit("b", 2).exits(0).has_no_remark();
}

#[test]
fn harmless_zone_and_longer_retention_draw_no_remark() {
    let repo = Repo::with_server(&[]);
    let apply = |age: &str| {
        let schedule = "schedule: {cron: 0 9 * * *, timezone: Europe/Paris}";
        let rest = "share_timezone: false\nrun: 'true'\n";
        repo.write("w.yaml", &format!("{schedule}\nretention: {age}\n{rest}"));
        repo.run("quorate apply w.yaml")
    };
    apply("30d").exits(0).has_no_remark();
    apply("90d").exits(0).has_no_remark();
    apply("60d").exits(2).prints_stderr("[changed-retention]").prints_stderr("--yes");
    repo.run("quorate retention w").exits(0).prints("for 90d");
    repo.run("quorate apply w.yaml --yes").exits(0);
}
