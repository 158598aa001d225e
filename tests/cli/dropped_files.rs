//! No file is dropped without a message, and none is used before it is complete.

use std::fs;
use std::io::Write as _;
use std::time::{Duration, Instant};

use crate::user::{Server, User, until};

#[test]
fn pattern_names_the_files_that_it_leaves_out() {
    let user = User::new();
    let text = "artifacts: out/**/*\nrun: mkdir out; cd out; touch 'a?' .b; ln -s .b c\n";
    let (file, to) = (user.file("w.yaml", text), user.home.path().join("to"));
    user.run(&format!("quorate run {file} --artifacts {}", to.display()))
        .exits(0)
        .prints(r#""out/.b" is hidden"#)
        .prints(r#""out/c" is a symbolic link"#);
    let saved = to.join("main/out").read_dir().unwrap().map(|entry| entry.unwrap().file_name());
    assert_eq!(saved.collect::<Vec<_>>(), ["a?"]);
}

#[test]
fn local_run_saves_the_artifacts_of_every_item() {
    let user = User::new();
    let text = "tasks:\n- id: e\n  for_each: [a, b]\n  env: {I: '${{ item }}'}\n  \
                artifacts: out\n  run: mkdir out; echo $I > out/f; test $I = a\n";
    let (file, to) = (user.file("w.yaml", text), user.home.path().join("to"));
    user.run(&format!("quorate run {file} --artifacts {}", to.display())).exits(3);
    let saved = ["e/0/out/f", "e/1/out/f"].map(|path| fs::read_to_string(to.join(path)).unwrap());
    assert_eq!(saved, ["a\n", "b\n"]);
}

#[test]
fn input_of_everything_in_a_folder_has_its_hidden_files() {
    let user = User::new();
    let text = "tasks:\n- {id: a, run: mkdir out; touch out/.crc out/rows, artifacts: out}\n\
                - {id: b, needs: a, run: cat out/.crc out/rows, inputs: {task: a, path: out/**/*}}\n";
    user.run(&format!("quorate run {}", user.file("w.yaml", text))).exits(0);
}

#[test]
fn file_trigger_waits_for_the_writer_of_a_file_or_a_folder() {
    let mut user = User::new();
    let _server = Server::start(&mut user);
    let (inbox, ledger) = (user.home.path().join("in"), user.file("ledger", ""));
    let text = format!(
        "triggers:\n- {{name: file, file: '{0}/*/rows', poll: 1s}}\n\
         - {{name: folder, file: '{0}/*/', poll: 1s}}\nrun: wc -l < {0}/day/rows >> {ledger}\n",
        inbox.display()
    );
    user.run(&format!("quorate apply -f {}", user.file("w.yaml", &text))).exits(0);
    let pause = || std::thread::sleep(Duration::from_millis(100));
    pause();
    fs::create_dir_all(inbox.join("day")).unwrap();
    let mut file = fs::File::create(inbox.join("day/rows")).unwrap();
    // Longer than the quiet period, after which the folder itself looks unchanged.
    let (end, mut rows) = (Instant::now() + Duration::from_secs(8), 0);
    while Instant::now() < end {
        pause();
        file.write_all(b"row\n").unwrap();
        rows += 1;
    }
    let read = || fs::read_to_string(&ledger).ok().filter(|text| text.lines().count() >= 2);
    assert_eq!(until("both triggers have fired", read), format!("{rows}\n{rows}\n"));
}
