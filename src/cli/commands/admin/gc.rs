//! `cluster gc`: frees the files that nothing uses, on the nodes and on the workers.

use std::collections::BTreeMap;
use std::io::Write;
use std::time::{Duration, Instant};

use quorate_client::Client;
use quorate_model::{Namespace, Role};
use quorate_wire::request::GcRequest;
use quorate_wire::time::Span;
use quorate_wire::view::{GcView, WorkerState, WorkerView};
use serde::Serialize;

use crate::render::output::{Cell, Item, OutputArgs, print_list, size};
use crate::render::stdio::{eprint_line, eprint_note};
use crate::session::confirm::confirm;
use crate::session::connect::now_ms;
use crate::session::exit::{Exit, Failure};
use crate::session::namespace;
use crate::session::options::Global;

/// How long to wait for the workers, and how often to ask.
const WAIT_MAX: Duration = Duration::from_secs(30);
const POLL: Duration = Duration::from_millis(500);

/// Arguments of `quorate cluster gc`.
#[derive(Clone, Debug, clap::Args)]
#[command(
    after_help = "Frees project files that no version uses, and temporary files, caches and \
                        Python environments on the workers. A finished run cannot be retried \
                        without its project files. Covers every namespace in which you are an \
                        admin, or those of --namespace."
)]
pub struct GcArgs {
    /// Keep the files that were used within this time
    #[arg(long, value_name = "DURATION", default_value = "1d")]
    older_than: Span,
    /// Also delete the old versions of workflows, and all project files that only they need
    #[arg(long)]
    old_versions: bool,
    #[command(flatten)]
    output: OutputArgs,
}

/// The bytes that one namespace has freed.
#[derive(Debug, Serialize)]
struct Freed {
    namespace: Namespace,
    /// On each node.
    project_bytes: u64,
    /// On all workers together.
    worker_bytes: u64,
}

pub(super) async fn run(
    out: &mut dyn Write,
    global: &Global,
    client: &Client,
    args: GcArgs,
) -> anyhow::Result<()> {
    let names = targets(global, client).await?;
    if args.old_versions {
        let all: Vec<_> = names.iter().map(Namespace::as_str).collect();
        confirm(
            global,
            &format!("delete the old versions of all workflows in {}?", all.join(", ")),
        )?;
    }
    let older_than = Some(args.older_than.to_string());
    let (request, mut done) =
        (GcRequest { older_than, old_versions: args.old_versions }, BTreeMap::new());
    for name in names {
        let view = client.gc_namespace(&name, &request).await?;
        done.insert(name, view);
    }
    let workers = await_workers(client, &done).await?;
    let freed = |(namespace, view): (Namespace, GcView)| {
        let all = workers.iter().flat_map(|it| &it.machine).flat_map(|it| &it.namespaces);
        let own = all.filter(|it| it.namespace == namespace && it.gc_index == view.index);
        let worker_bytes = own.map(|files| files.gc_bytes).sum();
        Freed { namespace, project_bytes: view.project_bytes, worker_bytes }
    };
    let rows: Vec<Freed> = done.into_iter().map(freed).collect();
    print_list(out, &args.output, &rows, &rows, now_ms())?;
    if args.output.is_human_readable() && args.older_than != Span::default() {
        eprint_line(format_args!(
            "files that were used in the last {} stay; see --older-than",
            args.older_than
        ));
    }
    Ok(())
}

async fn targets(global: &Global, client: &Client) -> anyhow::Result<Vec<Namespace>> {
    if !global.namespace.is_empty() {
        return namespace::listed(global);
    }
    let own = client.namespaces().await?.into_iter().filter(|view| view.role == Role::Admin);
    let names: Vec<_> = own.map(|view| view.name).collect();
    if names.is_empty() {
        let failure = Failure::new(Exit::Denied, "you are not an admin of any namespace");
        return Err(failure.hint("ask an admin to run this command").into());
    }
    Ok(names)
}

/// Waits until each worker has freed its files, and warns about those that have not.
async fn await_workers(
    client: &Client,
    done: &BTreeMap<Namespace, GcView>,
) -> anyhow::Result<Vec<WorkerView>> {
    let is_behind = |worker: &&WorkerView| {
        let mut all = worker.machine.iter().flat_map(|machine| &machine.namespaces);
        all.any(|files| {
            let asked = done.get(&files.namespace).map_or(0, |view| view.index);
            // A worker has no folders of a namespace whose tasks use the worker's own.
            files.gc_index < asked && (files.folder_bytes() > 0 || files.namespace.is_default())
        })
    };
    let began = Instant::now();
    loop {
        let mut workers = client.workers().await?;
        workers.retain(|worker| worker.state == WorkerState::Live);
        if began.elapsed() < WAIT_MAX && workers.iter().any(|worker| is_behind(&worker)) {
            tokio::time::sleep(POLL).await;
            continue;
        }
        for worker in workers.iter().filter(|it| is_behind(it) || it.machine.is_none()) {
            eprint_note(format_args!("worker {} has not reported its result", worker.name));
        }
        return Ok(workers);
    }
}

impl Item for Freed {
    const KIND: &'static str = "namespace";
    const HEADINGS: &'static [&'static str] =
        &["NAMESPACE", "FREED ON EACH NODE", "FREED ON WORKERS"];
    const WIDE: usize = 0;

    fn id(&self) -> String {
        self.namespace.to_string()
    }

    fn cells(&self, _: u64) -> Vec<Cell> {
        vec![self.id().into(), size(self.project_bytes).into(), size(self.worker_bytes).into()]
    }
}
