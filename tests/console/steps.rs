//! The steps on the task page.

use quorate_test_support::skip::skipped;
use serde_json::json;

use super::setup;

const STEPS: &str = "\
tasks:
  - id: a
    run: |
      seq -f '::step succeeded 0.5 model_%g' 2100
      echo '::step failed 2 订单 <b>no</b> table'
      echo '::step failed -1 negative'; echo '::step odd 1 unknown'; echo '::step failed'
";

#[test]
fn task_page_lists_more_steps_than_log_lines_with_failures_first() {
    let Some((browser, user, server)) = setup() else { return skipped() };
    user.run(&format!("quorate submit {} --wait", user.file("steps.yaml", STEPS))).exits(0);
    let run = user.run("quorate ls -q").exits(0).word();
    browser.open(&format!("{}/runs/{run}/tasks/a", server.url));
    let rows = "document.querySelector('#steps tbody').rows";
    assert_eq!(browser.value(&format!("{rows}.length")), 2_101);
    let first = browser.value(&format!("[...{rows}[0].cells].map(cell => cell.textContent)"));
    assert_eq!(first, json!(["订单", "failed", "2.0s", "<b>no</b> table"]));
}
