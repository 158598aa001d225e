//! W16: the cost of repeating `quorate run --only`.

use std::fs;
use std::process::Command;
use std::time::Instant;

use crate::compare;
use crate::report::{Figure, median};
use crate::works::{Result, Scale, text};

/// A repeated run may take this many milliseconds longer than its script.
const ADDED_MS_MAX: f64 = 1_000.0;

/// The task needs an output, a 1 MiB artifact, a shipped file and a virtual environment.
const WORKFLOW: &str = r#"files: [count.py]
tasks:
  - id: extract
    run: head -c 1M /dev/zero > rows; echo "::output unit=bytes"
    artifacts: [rows]
  - id: count
    needs: extract
    inputs: [extract]
    python: {requirements: requirements.txt}
    env: {UNIT: "${{ tasks.extract.outputs.unit }}"}
    run: python3 count.py
"#;

/// Edits a script and runs its task, against running the script directly.
pub(crate) fn repeated(scale: Scale) -> Result<Vec<Figure>> {
    let dir = tempfile::tempdir().map_err(text)?;
    let write = |name: &str, content: &str| fs::write(dir.path().join(name), content).map_err(text);
    write("loop.yaml", WORKFLOW)?;
    write("requirements.txt", "")?;
    write("rows", &"0".repeat(1 << 20))?;
    let time = |command: &mut Command, edit: usize| -> Result<f64> {
        let script =
            format!("import os; print({edit}, os.path.getsize('rows'), os.environ['UNIT'])");
        write("count.py", &script)?;
        command.current_dir(dir.path()).env("XDG_CACHE_HOME", dir.path());
        let begun = Instant::now();
        let output = command.output().map_err(text)?;
        let took = begun.elapsed().as_secs_f64() * 1_000.0;
        let is_right =
            String::from_utf8_lossy(&output.stdout).contains(&format!("{edit} 1048576 bytes"));
        if is_right && output.status.success() { Ok(took) } else { Err(format!("{output:?}")) }
    };
    let mut run = Command::new(compare::subject());
    time(run.args(["run", "loop.yaml"]), 0)?;
    run.args(["--only", "count"]);
    // The `python3` in PATH may be a slow shim.
    let mut venvs = fs::read_dir(dir.path().join("quorate/venvs")).map_err(text)?;
    let venv = venvs.next().ok_or("the environment was not cached")?.map_err(text)?.path();
    let mut bare = Command::new(venv.join("venv/bin/python3"));
    bare.arg("count.py").env("UNIT", "bytes");
    let (mut runs, mut scripts) = (Vec::new(), Vec::new());
    for edit in 1..=scale.calls {
        runs.push(time(&mut run, edit)?);
        scripts.push(time(&mut bare, edit)?);
    }
    let script = median(&mut scripts);
    Ok(vec![
        Figure::new("W16", 1, "repeated run --only, p50", median(&mut runs), "ms")
            .against("the script alone", Some(script))
            .within((script + ADDED_MS_MAX) * scale.limit_factor),
    ])
}
