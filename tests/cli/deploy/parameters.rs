//! `--params-file` and `--env-file`.

use super::Repo;

#[test]
fn parameters_come_from_files_and_flags_override_them() {
    let workflow = "params: {release: {type: string}, rows: {type: int}}\n\
        env: {A: '${{ params.release }}', B: '${{ params.rows + 1 }}'}\nrun: echo $A $B\n";
    let repo = Repo::with_server(&[
        ("w.yaml", workflow),
        ("p.yaml", "\u{feff}# Saved on Windows\r\nrelease: 1.10\r\nrows: 1\r\n"),
        ("p.json", "{\"rows\": 2}"),
        ("p.env", "release='@next'\nrows=later\n"),
        ("typo.yaml", "relaese: 1\n"),
    ]);
    repo.run("quorate run w.yaml --params-file p.yaml").exits(0).prints("1.10 2");
    let submit = |flags: &str| repo.run(&format!("quorate submit w.yaml --watch {flags}"));
    submit("--params-file p.yaml --params-file p.json").exits(0).prints("1.10 3");
    submit("-p rows=8 --params-file p.env").exits(0).prints("@next 9");
    submit("--params-file p.yaml --params-file /dev/null").exits(0);
    repo.write("blank.yaml", "");
    submit("--params-file blank.yaml").exits(1).prints_stderr("[empty-params-file]");
    submit("--params-file typo.yaml").exits(2).prints_stderr("did you mean `release`");
}

#[test]
fn a_local_run_takes_its_environment_and_secrets_from_a_file() {
    let workflow = "env: {OWN: workflow, KEY: '${{ secrets.API_KEY }}', R: '${{ vars.REGION }}'}\n\
        run: echo \"$GREETING, $OWN, ${#KEY}, $R\"\n";
    let env = "\u{feff}# local\r\nexport GREETING=\"good day\" # quoted\r\nOWN=file\r\n\
        API_KEY=12345678\r\nREGION=eu\r\n";
    let repo = Repo::new(&[("w.yaml", workflow), (".env", env), ("bad.env", "A=1\nhunter2\n")]);
    repo.run("quorate run w.yaml --env-file .env").exits(0).prints("good day, workflow, 8, eu\n");
    let refused = repo.run("quorate run w.yaml --env-file bad.env").exits(2);
    assert_eq!(refused.err, "error: bad.env:2: expected NAME=VALUE\n");
}

#[test]
fn submit_sends_only_the_variables_that_the_workflow_uses() {
    let workflow = "env: {A: '${{ vars.REGION }}', B: \"${{ vars['TIER'] }}\"}\nrun: echo $A $B\n";
    let repo =
        Repo::with_server(&[("w.yaml", workflow), (".env", "REGION=eu\nTIER=1\nKEY=hunter2")]);
    let ran = repo.run("quorate submit w.yaml --env-file .env --var TIER=2 --watch").exits(0);
    ran.prints("eu 2").prints_stderr("and not KEY");
    assert!(!repo.run("quorate get @last -o json").exits(0).out.contains("hunter2"));
}
