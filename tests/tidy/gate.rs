//! Tests the gate that the test binaries and pytest share.

use std::io::{BufRead as _, BufReader};
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::mpsc::{self, Receiver};
use std::thread;
use std::time::Duration;

use quorate_test_support::gate::Gate;
use quorate_test_support::machine::Need;
use quorate_test_support::skip::{lacks, skipped};

use super::root;

const HOLD_TWO: &str = "import gate, pathlib, sys
held = gate.Gate(2, pathlib.Path(sys.argv[1]))
held.take_turn()
print(flush=True)
sys.stdin.read()";

/// Asks for shares on a thread of its own, because a thread's second permit is free.
fn ask(folder: &Path, shares: usize) -> Receiver<Gate> {
    let (folder, (sender, granted)) = (folder.to_owned(), mpsc::channel());
    thread::spawn(move || sender.send(Gate::take_in(&folder, shares)));
    granted
}

#[test]
fn shares_of_another_process_count_until_it_dies() {
    if lacks(Need::Program("python3")) {
        return skipped();
    }
    let (patience, moment) = (Duration::from_secs(60), Duration::from_millis(300));
    let folder = tempfile::tempdir().expect("a folder can be created");
    let mut python = Command::new("python3");
    python.args(["-B", "-c", HOLD_TWO]).arg(folder.path());
    python.current_dir(root().join("api/python/tests"));
    let mut holder =
        python.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().expect("Python starts");
    let mut output = BufReader::new(holder.stdout.take().expect("stdout is a pipe"));
    assert_eq!(output.read_line(&mut String::new()).ok(), Some(1));

    let rest = ask(folder.path(), 3).recv_timeout(patience).expect("three shares are free");
    let all = ask(folder.path(), 5);
    drop(rest);
    assert!(all.recv_timeout(moment).is_err(), "the other process still has two shares");
    holder.kill().and_then(|()| holder.wait()).expect("Python can be killed");
    assert!(all.recv_timeout(patience).is_ok());
}
