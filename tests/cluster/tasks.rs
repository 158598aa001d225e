//! YAML task lists whose tasks write to the ledger.

/// A task that runs until the test releases `go`, and its successor.
pub(crate) const LONG_THEN_NEXT: &str = "
  - id: long
    run: |
      . \"$PROOF/ledger.sh\"
      began; work_until go; ended
  - id: next
    needs: [long]
    run: |
      . \"$PROOF/ledger.sh\"
      began; ended
";

/// [`LONG_THEN_NEXT`] with a first task that keeps running without a leader.
pub(crate) fn continue_then_next() -> String {
    LONG_THEN_NEXT.replacen("    run:", "    on_master_loss: continue\n    run:", 1)
}

/// A task that finishes immediately.
pub(crate) const SHORT: &str = "
  - id: short
    run: |
      . \"$PROOF/ledger.sh\"
      began; ended
";

/// A task that works for `beats` times 20 ms after its predecessors.
pub(crate) fn task(id: &str, needs: &[&str], beats: usize) -> String {
    let needs = needs.join(", ");
    format!(
        "
  - id: {id}
    needs: [{needs}]
    run: |
      . \"$PROOF/ledger.sh\"
      began; work {beats}; ended
"
    )
}

/// A task that fails `failures` times before it succeeds, with `retries` retries.
pub(crate) fn failing(id: &str, needs: &[&str], failures: u32, retries: u32) -> String {
    let needs = needs.join(", ");
    format!(
        "
  - id: {id}
    needs: [{needs}]
    retry: {{limit: {retries}, delay: 100ms}}
    run: |
      . \"$PROOF/ledger.sh\"
      began; [ \"$QUORATE_ATTEMPT\" -gt {failures} ] || exit 7; ended
"
    )
}

/// A chain of `length` short tasks.
pub(crate) fn chain(length: usize, beats: usize) -> String {
    let id = |position: usize| format!("t{position}");
    (0..length)
        .map(|position| match position.checked_sub(1) {
            None => task(&id(position), &[], beats),
            Some(before) => task(&id(position), &[&id(before)], beats),
        })
        .collect()
}
