//! `quorate import`: files in, a project out, and that project on a server.

mod server;

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use serde_json::Value;

use crate::{Server, User};

const TESTDATA: &str = "api/import/testdata";

fn within(user: &User, name: &str) -> String {
    user.home.path().join(name).to_string_lossy().into_owned()
}

/// The files in and below a folder, by relative path.
fn tree(dir: &str) -> BTreeMap<String, String> {
    let (mut files, mut pending) = (BTreeMap::new(), vec![Path::new(dir).to_owned()]);
    while let Some(path) = pending.pop() {
        if path.is_dir() {
            pending.extend(fs::read_dir(&path).unwrap().map(|entry| entry.unwrap().path()));
        } else {
            let name = path.strip_prefix(dir).unwrap().to_string_lossy().into_owned();
            files.insert(name, fs::read_to_string(&path).unwrap());
        }
    }
    files
}

#[test]
fn import_repeats_its_output_and_overwrites_only_with_force() {
    let user = User::new();
    let (first, second) = (within(&user, "first"), within(&user, "second"));
    let import = format!("quorate import {TESTDATA}/crontab {TESTDATA}/dkron.json {TESTDATA}/pyds");
    let report = user.run(&format!("{import} --out {first}")).exits(0).out;
    assert_eq!(user.run(&format!("{import} --out {second}")).exits(0).out, report);
    assert_eq!(tree(&first), tree(&second));
    user.run(&format!("quorate validate -R {first}")).exits(0);

    // A conflict writes nothing, and `--force` replaces a link instead of following it.
    let victim = user.file("victim", "mine");
    fs::remove_dir_all(&second).unwrap();
    fs::create_dir(&second).unwrap();
    std::os::unix::fs::symlink(&victim, format!("{second}/parent.quorate.yaml")).unwrap();
    user.run(&format!("{import} --out {second}")).exits(7).prints_stderr("--force");
    assert_eq!(tree(&second).len(), 1);
    user.run(&format!("{import} --out {second} --force")).exits(0);
    assert_eq!(tree(&first), tree(&second));
    assert_eq!(fs::read_to_string(victim).unwrap(), "mine");
}

#[test]
fn an_imported_cron_job_has_the_zone_of_its_old_machine() {
    let user = User::new();
    let (crontab, out) =
        (user.file("crontab", "0 6 * * * date +zone=\\%z\n"), within(&user, "out"));
    user.run(&format!("quorate import {crontab} --out {out} --timezone Asia/Tokyo")).exits(0);
    let ran = user.run(&format!("quorate run {out}/date.quorate.yaml")).exits(0);
    assert!(format!("{}{}", ran.out, ran.err).contains("zone=+0900"), "{}", ran.out);
}

#[test]
fn a_broken_file_does_not_stop_the_import() {
    let user = User::new();
    fs::create_dir(within(&user, "in")).unwrap();
    user.file("in/a.json", r#"[{"processDefinition": {"name": "#);
    user.file("in/crontab", "@hourly /bin/true\n");
    user.file("in/crontab~", "@hourly /bin/true\n");
    user.file("in/notes.txt", "Ask Ann.\n");
    let (input, out) = (within(&user, "in"), within(&user, "out"));
    let ran =
        user.run(&format!("quorate import {input} {input}/none --out {out} -o json")).exits(1);
    let report: Value = serde_json::from_str(&ran.out).unwrap();
    assert_eq!(report["workflows"][0]["status"], "exact");
    assert!(report["problems"][0]["reason"].as_str().unwrap().contains("line 1"), "{report}");
    assert_eq!(report["problems"][1]["source"], format!("{input}/none"));
    assert_eq!(report["skipped"].as_array().unwrap().len(), 2);
    assert_eq!(tree(&out).into_keys().collect::<Vec<_>>(), ["true.quorate.yaml"]);
    user.run(&format!("quorate import {input}/notes.txt --out {out}/x"))
        .exits(1)
        .prints_stderr("nothing");
}

#[test]
fn an_imported_file_includes_nothing_from_outside_its_folder() {
    let user = User::new();
    let out = within(&user, "out");
    let ran = user.run(&format!("quorate import {TESTDATA}/pyds/others.yaml --out {out}")).exits(0);
    ran.prints("could not read ../crontab: it is outside");
    assert!(tree(&out).values().all(|text| !text.contains("mysqldump")));
}

#[test]
fn imported_cron_job_keeps_its_shell_folder_input_and_password() {
    let user = User::new();
    let (home, out) = (within(&user, ""), within(&user, "out"));
    let crontab = format!(
        "HOME={home}\nRAW = $HOME\n@daily false; echo \"$UNSET$RAW ${{{{ 100\\%\"; TOKEN=hunter2 printenv TOKEN | wc -c; cat - mark%one%two\n"
    );
    let crontab = crontab.replace("${{", "\"'${{'\"");
    user.file("mark", "at home\n");
    user.run_with_stdin(&format!("quorate import - --out {out}"), &crontab)
        .exits(0)
        .prints("FALSE_PASSWORD");
    let secrets = user.file("secrets.env", "FALSE_PASSWORD=four\n");
    let ran =
        user.run(&format!("quorate run {out}/false.quorate.yaml --env-file {secrets}")).exits(0);
    for line in ["$HOME ${{ 100%", "5", "one", "two", "at home"] {
        assert!(ran.out.lines().any(|printed| printed.ends_with(line)), "{line}: {ran:#?}");
    }
}

#[test]
fn imported_schedule_stays_paused_until_it_is_resumed() {
    let mut user = User::new();
    let _server = Server::start(&mut user);
    let out = within(&user, "out");
    // `$WORKFLOW` brings the child along.
    let inputs = format!("{TESTDATA}/pyds/parent.yaml {TESTDATA}/cron.d {TESTDATA}/dkron.json");
    user.run(&format!("quorate import {inputs} --out {out}")).exits(0);
    let is_paused = || {
        let ran = user.run("quorate schedule ls").exits(0);
        ran.out.lines().find(|line| line.starts_with("parent ")).unwrap().contains("paused")
    };
    user.run(&format!("quorate apply -R -f {out}")).exits(0);
    assert!(is_paused());
    user.run("quorate schedule resume parent").exits(0);
    let file = format!("{out}/parent.quorate.yaml");
    fs::write(&file, fs::read_to_string(&file).unwrap() + "deadline: 9h\n").unwrap();
    user.run(&format!("quorate apply -R -f {out}")).exits(0);
    assert!(!is_paused());
    // A scheduled run would become `@last`.
    user.run("quorate schedule pause parent").exits(0);

    user.run("quorate submit parent --wait").exits(0);
    user.run("quorate logs @last big").exits(0).prints("big 2");
    user.run("quorate submit the-child --wait").exits(0);
    user.run("quorate logs @last repair").exits(0).prints("repaired 7");
    user.run("quorate submit publish --wait").exits(3);
    user.run("quorate logs @last").exits(0).prints("the executor \"kafka\" has no equivalent");
}

#[test]
fn validate_points_to_import_for_foreign_files() {
    let user = User::new();
    let export =
        user.file("export.json", r#"[{"processDefinition": {}, "taskDefinitionList": []}]"#);
    for (file, format) in [
        (export, "a DolphinScheduler export"),
        (format!("{TESTDATA}/pyds/child.yaml"), "a PyDolphinScheduler file"),
        (format!("{TESTDATA}/crontab"), "a crontab"),
        (format!("{TESTDATA}/dkron.json"), "a dkron job file"),
    ] {
        let ran = user.run(&format!("quorate validate {file}")).exits(1);
        ran.prints(format).prints(&format!("quorate import {file} --out DIR")).prints("1 error");
    }
    user.run(&format!("quorate validate {}", within(&user, "")))
        .exits(1)
        .prints_stderr("quorate import");
}
