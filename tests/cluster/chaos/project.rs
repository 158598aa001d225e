//! The project in the chaos workload: a new bundle for every run, and a file that one task passes
//! to the next. The tasks check their own files, and note every wrong byte for the judge.

use crate::harness::Cluster;
use crate::harness::bundle::Bundle;
use crate::harness::client::Client;
use crate::judge::History;
use crate::load::SUBMIT_LIMIT;

/// The file in the ledger's directory with a line for each attempt that found wrong files.
const WRONG_FILES: &str = "wrong-files";

/// The id of the task that takes the file.
const CONSUMER: &str = "consume";

/// Prints about 2 MB that depend on the bundle and the run, so several parts are transferred.
const ROWS: &str = "#!/bin/sh\nseq -f \"$(cat stamp) $QUORATE_RUN_ID %g\" 40000\n";

fn tasks(stamp: &str) -> String {
    let wrong = format!(
        "echo \"$QUORATE_RUN_ID $QUORATE_TASK $QUORATE_ATTEMPT\" >>\"$PROOF/{WRONG_FILES}\""
    );
    // Status 1 means a difference and 2 a missing file. Anything higher is a killed process.
    let check = |files: &str| format!("cmp -s {files} || [ $? -gt 2 ] || {wrong}");
    let (bundle, input) = (check(&format!("stamp - <<<{stamp}")), check("rows expected"));
    format!(
        "
  - id: produce
    artifacts: [rows]
    run: |
      . \"$PROOF/ledger.sh\"
      began; {bundle}
      ./rows.sh >rows; ended
  - id: {CONSUMER}
    needs: [produce]
    inputs: [produce]
    run: |
      . \"$PROOF/ledger.sh\"
      began; {bundle}
      ./rows.sh >expected
      {input}
      ended
files: [rows.sh, stamp]
"
    )
}

/// Uploads a bundle and starts its run. Returns `None` if either is not acknowledged in time.
pub(super) fn submit(client: &Client, stamp: usize) -> Option<String> {
    let bundle = Bundle::pack(&[("rows.sh", ROWS), ("stamp", &format!("{stamp}\n"))]);
    let uploaded = client.try_request(&bundle.upload(), SUBMIT_LIMIT).ok()?;
    assert!(uploaded.is_ok(), "an upload was refused: {} {}", uploaded.status, uploaded.text());
    client.with_bundle(&bundle).submit_within(&tasks(&stamp.to_string()), SUBMIT_LIMIT)
}

/// Describes the attempts that started with a wrong or missing file.
pub(super) fn wrong_files(cluster: &Cluster) -> Vec<String> {
    let lines = std::fs::read_to_string(cluster.ledger.folder().join(WRONG_FILES));
    let describe = |attempt| format!("{attempt} started with wrong project files or inputs");
    lines.unwrap_or_default().lines().map(describe).collect()
}

/// Counts the tasks that took a file and succeeded.
pub(super) fn inputs_taken(history: &History) -> usize {
    let consumers = history.runs.iter().filter_map(|run| run.tasks.get(CONSUMER));
    consumers.filter(|task| task.state == "succeeded").count()
}

#[test]
fn project_passes_its_own_checks_without_faults() {
    let cluster = Cluster::start(1, &crate::harness::Options::default());
    let run = submit(&cluster.client, 7).expect("the run starts");
    assert_eq!(cluster.client.await_end(&run), "succeeded", "{}", cluster.client.explain(&run));
    assert_eq!((wrong_files(&cluster), inputs_taken(&cluster.history())), (vec![], 1));

    // The same tasks notice a bundle with other contents.
    let other = Bundle::pack(&[("rows.sh", ROWS), ("stamp", "8\n")]);
    assert!(cluster.client.request(&other.upload()).is_ok());
    let run = cluster.client.with_bundle(&other).submit(&tasks("7"));
    cluster.client.await_end(&run);
    assert_eq!(wrong_files(&cluster).len(), 2);
}
