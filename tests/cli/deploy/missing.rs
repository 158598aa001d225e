//! `apply` names the settings and grants that its workflows lack.

use super::Repo;

const NEEDY: &str = "\
params: {stage: dev}
secrets: [PIN]
tasks:
  - {id: a, run: 'true', environment: prdo, pool: slow}
  - {id: b, run: 'true', environment: '${{ params.stage }}'}
  - {id: c, sql: {connection: lake, query: select 1}, environment: declared}
  - {id: d, sql: {connection: LOCAL, query: select 1}, env: {LOCAL: 'sqlite:a.db'}}
  - {id: e, sql: {connection: shop, query: select 1}}
";

const PROJECT: &str = "environments:
  declared: {env: {KEY: '${{ secrets.API_KEY }}'}}
connections:
  shop: {url: 'postgres://etl@localhost/shop', secret: SHOP}
";

#[test]
fn apply_names_each_missing_setting_until_it_is_stored_or_shared() {
    let files = ["a.quorate.yaml", "b.quorate.yaml"].map(|name| (name, NEEDY));
    let repo = Repo::with_server(&files);
    repo.write("quorate.project.yaml", PROJECT);
    repo.run("quorate namespace create dev").exits(0);
    repo.user.run_with_stdin("quorate secret set PIN", "1234").exits(0);
    let missing = |flags: &str| {
        let ran = repo.run(&format!("quorate apply . --namespace dev{flags}")).exits(0);
        let named = ran.err.lines().filter_map(|it| it.split_once("dev::a, dev::b use missing "));
        named.filter_map(|(_, it)| Some(it.split_once(';')?.0)).collect::<Vec<_>>().join(", ")
    };
    let all = "secret dev::API_KEY, secret dev::PIN, secret dev::SHOP, environment dev::prdo, \
               connection dev::lake, pool dev::slow";
    assert_eq!(missing(" --dry-run"), all);
    assert_eq!(missing(""), all);

    for line in ["quorate secret set dev::API_KEY", "quorate secret set dev::SHOP"] {
        repo.user.run_with_stdin(line, "1234").exits(0);
    }
    repo.run("quorate namespace share secret PIN --with dev").exits(0);
    repo.run("quorate environment set dev::prdo A=1").exits(0);
    repo.run("quorate connection set dev::lake postgres://localhost/lake").exits(0);
    repo.run("quorate pool set dev::slow 1").exits(0);
    assert_eq!(missing(""), "");
}

#[test]
fn apply_names_all_missing_grants_before_any_change() {
    let repo = Repo::with_server(&[
        ("a.quorate.yaml", "tasks: [{id: a, workflow: 'sales::load'}]"),
        ("b.quorate.yaml", "triggers: {workflow: 'sales::orders'}\nrun: 'true'"),
        ("quorate.project.yaml", "pools: {slow: 1}"),
    ]);
    repo.run("quorate namespace create sales").exits(0);
    repo.run("quorate namespace grant sales wait --to default --workflow load").exits(0);
    for line in ["quorate apply . --dry-run", "quorate apply ."] {
        let ran = repo.run(line).exits(8).prints_stderr("`call` grant for workflow sales::load");
        ran.prints_stderr("b: namespace default has no `wait` grant for workflow sales::orders");
    }
    assert!(!repo.run("quorate ls pools").exits(0).out.contains("slow"));
    repo.run("quorate namespace grant sales call --to default").exits(0);
    repo.run("quorate namespace grant sales wait --to default --workflow ord*").exits(0);
    repo.run("quorate apply .").exits(0).prints_stderr("created pool slow");
}
