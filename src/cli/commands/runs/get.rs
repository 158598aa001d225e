//! `get`: shows one resource, or lists all resources of a kind.

use std::io::Write as _;

use clap::ValueEnum;
use quorate_client::Client;
use quorate_wire::view::{Calendar, EnvironmentDefinition, Secret, Variable};
use serde::Serialize;

use super::list::{self, Kind, ListOptions, LsArgs};
use crate::commands::admin::worker;
use crate::render::output::{Item, OutputArgs, print_one};
use crate::render::rows::TaskRow;
use crate::render::stdio::stdout;
use crate::render::worker_names::WorkerNames;
use crate::session::connect::{self, now_ms};
use crate::session::exit::{Exit, Failure};
use crate::session::options::Global;

/// Arguments of `quorate get`.
#[derive(Clone, Debug, clap::Args)]
pub struct GetArgs {
    /// Kind to list, such as runs or workflows; or one resource, as KIND/NAME, task/RUN/TASK or
    /// @last
    #[arg(value_name = "KIND[/NAME]")]
    what: String,
    /// Name or ID of the resource; for a task, RUN TASK
    #[arg(value_name = "NAME", num_args = 0..=2)]
    names: Vec<String>,
    #[command(flatten)]
    options: ListOptions,
    #[command(flatten)]
    output: OutputArgs,
}

/// Shows one resource, or lists a kind as `ls` does.
///
/// # Errors
///
/// If the resource does not exist, the cluster is unreachable, or stdout cannot be written.
pub(crate) async fn get(global: &Global, args: GetArgs) -> anyhow::Result<Exit> {
    let GetArgs { what, names, options, output } = args;
    let what = if what == "@last" { "run/@last" } else { &what };
    let path = std::iter::once(what).chain(names.iter().map(String::as_str));
    let path = path.collect::<Vec<_>>().join("/");
    let (kind, name) = match path.split_once('/') {
        Some((kind, name)) => (kind_of(kind)?, Some(name)),
        None => (kind_of(&path)?, None),
    };
    // `-o name` prints a run as run/ID.
    let run = name.map(|name| name.strip_prefix("run/").unwrap_or(name));
    match name {
        // An empty name is probably an unset shell variable, so do not list everything.
        Some("") => Err(Failure::new(Exit::Usage, format!("missing name in {path:?}")).into()),
        Some(name) if kind != Kind::Tasks || run.is_some_and(|run| run.contains('/')) => {
            if options.is_filtered() || options.watch {
                let message = "filters and --watch apply only to lists, such as `quorate get runs`";
                return Err(Failure::new(Exit::Usage, message).into());
            }
            show(&connect::client(global).await?, kind, name, &output).await?;
            Ok(Exit::Done)
        }
        Some(_) | None => {
            list::ls(global, LsArgs { kind, run: run.map(str::to_owned), options, output }).await
        }
    }
}

fn kind_of(word: &str) -> Result<Kind, Failure> {
    Kind::from_str(word, false).map_err(|_| {
        let known = Kind::value_variants().iter().filter_map(ValueEnum::to_possible_value);
        let known: Vec<String> = known.map(|kind| kind.get_name().to_owned()).collect();
        Failure::new(Exit::Usage, format!("unknown resource kind {word:?}"))
            .hint(format!("use KIND or KIND/NAME, where KIND is one of: {}", known.join(", ")))
    })
}

async fn show(client: &Client, kind: Kind, name: &str, output: &OutputArgs) -> anyhow::Result<()> {
    match kind {
        Kind::Runs => print(output, &client.run(connect::find_run(client, name).await?).await?),
        Kind::Tasks => {
            let (run, task) = name.rsplit_once('/').unwrap_or((name, ""));
            let task = client.task(connect::find_run(client, run).await?, task).await?;
            let names = WorkerNames::for_tasks(client, std::slice::from_ref(&task)).await;
            print(output, &TaskRow::new(task, &names))
        }
        Kind::Workflows => print(output, &client.workflow(name).await?),
        Kind::Assets => print(output, &client.asset(name, 1).await?.asset),
        Kind::Workers => print(output, &client.worker(worker::find(client, name).await?).await?),
        Kind::Schedules => print(output, &client.schedule(&name.parse()?).await?),
        Kind::Backfills => print(output, &client.get_backfill(name.parse()?).await?),
        Kind::Deploys => print(output, &client.get_deploy(name.parse()?).await?),
        Kind::Namespaces => print(output, &client.get_namespace(&name.parse()?).await?),
        Kind::Pools => print(output, &client.pool(name).await?),
        Kind::Connections => print(output, &client.connection(name).await?),
        Kind::Channels => print(output, &client.channel(name).await?),
        Kind::Variables => print(output, &client.setting::<Variable>(name).await?),
        Kind::Environments => print(output, &client.setting::<EnvironmentDefinition>(name).await?),
        Kind::Secrets => print(output, &client.setting::<Secret>(name).await?),
        Kind::Calendars => print(output, &client.setting::<Calendar>(name).await?),
        Kind::Queue | Kind::MissingWaits | Kind::Tokens | Kind::Nodes => {
            let message = format!("this kind can only be listed; omit the name {name:?}");
            Err(Failure::new(Exit::Usage, message).into())
        }
    }
}

fn print<T: Item + Serialize>(output: &OutputArgs, item: &T) -> anyhow::Result<()> {
    let mut out = stdout();
    print_one(&mut out, output, item, now_ms())?;
    Ok(out.flush()?)
}
