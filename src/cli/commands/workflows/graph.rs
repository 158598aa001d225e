//! `graph`: draws the task graph of a workflow or a run.

use std::collections::BTreeMap;
use std::io::Write as _;

use quorate_wire::graph::{Graph, layout};
use quorate_wire::view::TaskView;

use crate::render::progress::TaskNow;
use crate::render::stdio::data_stdout;
use crate::session::exit::Exit;
use crate::session::options::Global;
use crate::session::{connect, workflow_arg};

/// Arguments of `quorate graph`.
#[derive(Clone, Debug, clap::Args)]
#[command(
    after_help = "In a run's graph, each task is marked with its state: ✓ succeeded, ✗ failed, ▶ \
                  running, ↻ waiting to retry, ? needs a decision, - skipped, · waiting."
)]
pub struct GraphArgs {
    /// FILE, NAME, NAME@VERSION or - for standard input; run/ID or @last shows a run's task states
    #[arg(value_name = "WORKFLOW")]
    workflow: String,
    /// Output format
    #[arg(short = 'o', long = "output", value_name = "FORMAT", value_enum, default_value_t)]
    format: GraphFormat,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, clap::ValueEnum)]
enum GraphFormat {
    /// SVG image
    #[default]
    Svg,
    /// Graphviz DOT
    Dot,
    /// Mermaid diagram, for Markdown
    Mermaid,
}

/// Prints the graph of a workflow or a run.
///
/// # Errors
///
/// Fails if the workflow is invalid or not found, or if stdout cannot be written.
pub(crate) async fn graph(global: &Global, args: GraphArgs) -> anyhow::Result<Exit> {
    let (name, graph) = if connect::is_run(&args.workflow) {
        let client = connect::client(global).await?;
        let run = client.run(connect::find_run(&client, &args.workflow).await?).await?;
        (run.workflow, of_run(&client.tasks(run.id).await?))
    } else {
        let workflow = workflow_arg::workflow(global, &args.workflow).await?;
        (workflow.name, Graph::of(&workflow.tasks))
    };
    let text = match args.format {
        GraphFormat::Svg => graph.svg(name.as_str(), &layout(&graph)),
        GraphFormat::Dot => graph.dot(name.as_str()),
        GraphFormat::Mermaid => graph.mermaid(),
    };
    let mut out = data_stdout();
    out.write_all(text.as_bytes())?;
    out.flush()?;
    Ok(Exit::Done)
}

/// Builds a run's graph, with a state symbol in each task's title.
fn of_run(tasks: &[TaskView]) -> Graph {
    let mut graph = Graph::of_run(tasks);
    let marks = tasks.iter().map(|task| {
        let now = TaskNow::new(task, &BTreeMap::new(), connect::now_ms());
        (task.id.as_str(), now.mark())
    });
    let marks: BTreeMap<&str, char> = marks.collect();
    for node in &mut graph.nodes {
        node.title = format!("{} {}", marks[node.id.as_str()], node.title);
    }
    graph
}
