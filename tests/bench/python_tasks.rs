//! W15: the cost of a task in a Python workflow.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Instant;

use quorate_client::{Client, Start, WorkflowRef};

use crate::compare;
use crate::report::{Figure, Goal, median};
use crate::servers::Servers;
use crate::works::{RUN_WITHIN, Result, Scale, text};

const GOAL: Goal = Goal::TimesYardstick(2.0);

/// The name of each chain, the type of its values, its first value, and the next value.
const CHAINS: [[&str; 4]; 2] =
    [["number", "int", "0", "value + 1"], ["list", "list[int]", "[]", "[*value, 1]"]];

/// Measures chains of tasks without imports, from the API call to the end of the run.
pub(crate) async fn cost(scale: Scale) -> Result<Vec<Figure>> {
    let servers = Servers::start(1, &[]).await?;
    let client = servers.client()?;
    // An empty environment has no shims or start-up hooks, which would slow the yardstick.
    let venv = servers.folder().join("venv");
    execute(Command::new("python3").args(["-m", "venv", "--without-pip"]).arg(&venv))?;
    let python = venv.join("bin/python3");
    let per_task = |begun: Instant| begun.elapsed().as_secs_f64() * 1_000.0 / scale.python as f64;
    let mut figures = Vec::new();
    for chain @ [name, ..] in CHAINS {
        let file = servers.folder().join("chain.quorate.py");
        fs::write(&file, source(chain, &venv, scale.python)).map_err(text)?;
        let mut apply = Command::new(compare::subject());
        apply.arg("apply").arg(&file).env_clear().env("QUORATE_PYTHON", &python);
        execute(apply.env("HOME", servers.folder()).env("QUORATE_ADDR", servers.address(0)))?;
        let (mut tasks, mut bare) = (Vec::new(), Vec::new());
        for _ in 0..scale.rounds {
            let begun = Instant::now();
            run_chain(&client).await?;
            tasks.push(per_task(begun));
            let begun = Instant::now();
            for _ in 0..scale.python {
                execute(Command::new(&python).args(["-c", "pass"]))?;
            }
            bare.push(per_task(begun));
        }
        let measure = format!("a Python task that passes a {name}");
        let figure = Figure::new("W15", 1, &measure, median(&mut tasks), "ms");
        figures.push(figure.against("python -c pass", Some(median(&mut bare))).aiming(GOAL));
    }
    figures.push(many_workflows(servers.folder(), &python, scale)?);
    figures.extend(large_frame(servers.folder(), scale)?);
    Ok(figures)
}

fn seconds(binary: &Path, arguments: &[&str], folder: &Path, python: &Path) -> Result<f64> {
    let (begun, mut command) = (Instant::now(), Command::new(binary));
    command.args(arguments).current_dir(folder).env("QUORATE_PYTHON", python).env("HOME", folder);
    execute(command.env("QUORATE_ADDR", "127.0.0.1:0"))?;
    Ok(begun.elapsed().as_secs_f64())
}

/// Validates one file with many workflows, against a file for each in the baseline's release.
fn many_workflows(folder: &Path, python: &Path, scale: Scale) -> Result<Figure> {
    let count = if scale.is_smoke { 4 } else { 200 };
    let source = |numbers: &str| {
        format!(
            "from quorate import task, workflow\n@task\ndef copy(n: int): pass\n\
             for n in {numbers}:\n    @workflow(name=f'w{{n}}')\n    def flow(): copy(n)\n"
        )
    };
    fs::create_dir(folder.join("many")).map_err(text)?;
    for number in 0..count {
        let file = folder.join(format!("many/{number}.quorate.py"));
        fs::write(file, source(&format!("[{number}]"))).map_err(text)?;
    }
    fs::write(folder.join("one.quorate.py"), source(&format!("range({count})"))).map_err(text)?;
    let one = seconds(compare::subject(), &["validate", "one.quorate.py"], folder, python)?;
    let older = compare::baseline().unwrap_or_else(compare::subject);
    let many = seconds(older, &["validate", "many"], folder, python)?;
    let figure = Figure::new("W15", 1, &format!("validate a file of {count} workflows"), one, "s");
    Ok(figure.against("a file for each", Some(many)).aiming(GOAL))
}

/// Times a local run that passes a pandas frame from one task to another.
fn large_frame(folder: &Path, scale: Scale) -> Result<Option<Figure>> {
    let Some(python) = std::env::var_os("QUORATE_TEST_DATA_PYTHON") else {
        println!("W15 passes no data frame, because QUORATE_TEST_DATA_PYTHON is not set");
        return Ok(None);
    };
    let megabytes = if scale.is_smoke { 1 } else { 500 };
    let source = format!(
        "import numpy as np, pandas as pd\nfrom quorate import task, workflow\n\
         @task\ndef make() -> pd.DataFrame: return pd.DataFrame(np.ones(({megabytes} * 12_500, 10)))\n\
         @task\ndef take(frame: pd.DataFrame): assert frame.sum().sum() == {megabytes} * 125_000\n\
         @workflow\ndef frames(): take(make())\n"
    );
    fs::write(folder.join("frames.quorate.py"), source).map_err(text)?;
    let arguments = ["run", "--no-cache", "frames.quorate.py"];
    let took = seconds(compare::subject(), &arguments, folder, python.as_ref())?;
    Ok(Some(Figure::new("W15", 1, &format!("pass a frame of {megabytes} MB"), took, "s")))
}

fn source([_, kind, first, next]: [&str; 4], venv: &Path, length: usize) -> String {
    let venv = venv.display();
    format!(
        r#"from quorate import task, workflow

@task(shell="{venv}/bin/python3")
def advance(value: {kind}, done: int) -> {kind}:
    assert value in (done, [1] * done)
    return {next}

@workflow
def chain() -> None:
    value = {first}
    for done in range({length}):
        value = advance(value, done)
"#
    )
}

async fn run_chain(client: &Client) -> Result<()> {
    let start = Start::of(WorkflowRef::Stored { name: "chain".to_owned(), version: None });
    let started = client.start(&start).await.map_err(text)?;
    let state = client.wait(started.id, RUN_WITHIN).await.map_err(text)?.state.to_string();
    if state == "succeeded" { Ok(()) } else { Err(format!("the chain ended as {state}")) }
}

fn execute(command: &mut Command) -> Result<()> {
    let output = command.output().map_err(|error| format!("{command:?}: {error}"))?;
    let error = || format!("{command:?} failed: {}", String::from_utf8_lossy(&output.stderr));
    output.status.success().then_some(()).ok_or_else(error)
}
