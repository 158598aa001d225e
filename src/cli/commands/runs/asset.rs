//! `ls assets`, `describe asset/NAME` and `ls missing-waits`.

use std::io::Write as _;

use quorate_client::Client;
use quorate_model::Namespace;
use quorate_wire::page::PAGE_LIMIT_MAX;
use quorate_wire::view::{AssetDetails, AssetTask, AssetView, MissingWait};

use crate::render::output::{Cell, Item, OutputArgs, print_field, print_one};
use crate::render::rows::{age, open_dates};
use crate::render::stdio::{eprint_line, stdout};
use crate::session::connect::now_ms;
use crate::session::exit::Exit;

/// The states of the assets that need a repair.
pub(super) const OPEN_STATES: [&str; 4] = ["overdue", "failed", "stale", "missing"];

/// The width of the names of the fields.
const WIDTH: usize = 12;

fn joined<T: ToString>(all: impl IntoIterator<Item = T>) -> String {
    Vec::from_iter(all.into_iter().map(|it| it.to_string())).join(", ")
}

/// Shows an asset with its producers, columns, row counts and readers.
pub(super) async fn describe(
    client: &Client,
    name: &str,
    output: &OutputArgs,
) -> anyhow::Result<Exit> {
    let (found, mut out) = (client.asset(name, PAGE_LIMIT_MAX).await?, stdout());
    if !output.is_human_readable() {
        print_one(&mut out, output, &found, now_ms())?;
        out.flush()?;
        return Ok(Exit::Done);
    }
    let AssetDetails { asset, readers, columns, row_counts, nodes, edges, .. } = &found;
    let tasks = |all: &[AssetTask]| joined(all.iter().map(|it| format!("{it} ({})", it.through)));
    let next = |own: usize| {
        let others = edges.iter().filter(|it| it[own] == 0).filter_map(|it| nodes.get(it[1 - own]));
        joined(others.map(|it| format!("{} ({})", it.name_in(&asset.namespace), it.state)))
    };
    let since = asset.dates.oldest.as_ref().map(|it| format!("; the oldest is {it}"));
    for (name, value) in [
        ("Asset", asset.name.clone()),
        ("State", asset.state.clone()),
        ("Reason", asset.unknown.clone().unwrap_or_default()),
        ("Address", asset.address.clone().unwrap_or_default()),
        ("Latest date", asset.latest_date.clone().unwrap_or_default()),
        ("Updated", asset.updated_at.map(crate::render::local_time::show).unwrap_or_default()),
        ("Open dates", open_dates(&asset.dates) + &since.unwrap_or_default()),
        ("Producers", tasks(&asset.producers)),
        ("Readers", tasks(readers)),
        ("Made from", next(1)),
        ("Used for", next(0)),
        ("Columns", joined(columns)),
        ("Rows", joined(row_counts.iter().map(|it| format!("{} on {:.10}", it.rows, it.date)))),
    ] {
        if !value.is_empty() {
            print_field(&mut out, WIDTH, name, &value)?;
        }
    }
    out.flush()?;
    if asset.dates.counts().next().is_some() {
        eprint_line(format!(
            "`quorate repair asset/{name}` reruns its open dates, and those that have read them"
        ));
    }
    Ok(Exit::Done)
}

impl Item for AssetView {
    const KIND: &'static str = "asset";
    const HEADINGS: &'static [&'static str] =
        &["ASSET", "STATE", "LATEST DATE", "UPDATED", "OPEN DATES", "PRODUCER", "ADDRESS"];
    const WIDE: usize = 1;

    fn id(&self) -> String {
        self.name_in(&Namespace::default())
    }

    fn cells(&self, now_ms: u64) -> Vec<Cell> {
        let producers = Some(joined(&self.producers)).filter(|it| !it.is_empty());
        vec![
            self.id().into(),
            Cell::state(&self.state),
            Cell::maybe(self.latest_date.as_ref()),
            self.updated_at.map_or_else(|| "-".into(), |at| age(at, now_ms)),
            Cell::maybe(Some(open_dates(&self.dates)).filter(|it| !it.is_empty())),
            Cell::maybe(producers),
            Cell::maybe(self.address.as_ref().or(self.unknown.as_ref())),
        ]
    }
}

impl Item for AssetDetails {
    const KIND: &'static str = AssetView::KIND;
    const HEADINGS: &'static [&'static str] = AssetView::HEADINGS;
    const WIDE: usize = AssetView::WIDE;

    fn id(&self) -> String {
        self.asset.id()
    }

    fn cells(&self, now_ms: u64) -> Vec<Cell> {
        self.asset.cells(now_ms)
    }
}

impl Item for MissingWait {
    const KIND: &'static str = "missing-wait";
    const HEADINGS: &'static [&'static str] =
        &["TASK", "READ", "BEFORE", "TOO EARLY", "LAST", "ADD BEFORE THE TASK"];
    const WIDE: usize = 0;

    fn id(&self) -> String {
        format!("{}:{}:{}", self.reader, self.asset, self.producer)
    }

    fn cells(&self, _: u64) -> Vec<Cell> {
        vec![
            self.reader.to_string().into(),
            self.asset.clone().into(),
            self.producer.to_string().into(),
            format!("{} of {} dates", self.early_dates.len(), self.compared).into(),
            Cell::maybe(self.early_dates.first()),
            self.fix.clone().into(),
        ]
    }
}
