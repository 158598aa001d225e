//! `worker demand`: count the ephemeral workers that the cluster can use.

use std::io::Write as _;

use quorate_client::{Client, WorkerDescription};
use quorate_wire::view::DemandView;

use crate::render::output::{Cell, Item, OutputArgs, print_one};
use crate::render::stdio::stdout;

/// Arguments of `quorate worker demand`. They describe one worker.
#[derive(Clone, Debug, clap::Args)]
pub struct DemandArgs {
    /// Group of the worker
    #[arg(long, value_name = "NAME")]
    group: Option<String>,
    /// Label of the worker (repeatable)
    #[arg(long = "label", value_name = "KEY=VALUE")]
    labels: Vec<String>,
    /// Slots of the worker [default: 16]
    #[arg(long)]
    slots: Option<u32>,
    /// CPU of the worker, such as 4 or 500m [default: no limit]
    #[arg(long, value_name = "CORES")]
    cpu: Option<String>,
    /// Memory of the worker, such as 8Gi [default: no limit]
    #[arg(long, value_name = "SIZE")]
    memory: Option<String>,
    /// Remote job kinds that the worker can run, or `none` [default: all]
    #[arg(long, value_name = "KIND", value_delimiter = ',')]
    kinds: Vec<String>,
    /// Remote slots of the worker [default: 1000]
    #[arg(long, value_name = "SLOTS")]
    remote_slots: Option<u32>,
    /// Namespaces for which its credential reserves the worker
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    namespaces: Vec<String>,
    /// Most workers to ask for [default: 100]
    #[arg(long, value_name = "COUNT")]
    max: Option<u32>,
    #[command(flatten)]
    output: OutputArgs,
}

impl Item for DemandView {
    const KIND: &'static str = "workers";
    const HEADINGS: &'static [&'static str] = &["WORKERS", "BUSY", "BLOCKED TASKS", "TOO LARGE"];
    const WIDE: usize = 0;

    fn id(&self) -> String {
        self.workers.to_string()
    }

    fn cells(&self, _: u64) -> Vec<Cell> {
        let counts = [self.workers, self.busy, self.blocked, self.too_large];
        counts.iter().map(|count| count.to_string().into()).collect()
    }
}

pub(super) async fn run(client: &Client, args: DemandArgs) -> anyhow::Result<()> {
    let mut worker = WorkerDescription::default();
    (worker.group, worker.labels, worker.namespaces) = (args.group, args.labels, args.namespaces);
    (worker.slots, worker.cpu, worker.memory) = (args.slots, args.cpu, args.memory);
    (worker.kinds, worker.remote_slots, worker.max) = (args.kinds, args.remote_slots, args.max);
    let demand = client.demand(&worker).await?;
    let mut out = stdout();
    print_one(&mut out, &args.output, &demand, 0)?;
    Ok(out.flush()?)
}
