//! One asset in full: its calendar, its row counts and the assets around it.

use std::collections::{BTreeMap, BTreeSet};

use quorate_model::{DateState, Name, RunId, TaskEnd};
use quorate_wire::view::{AssetDetails, AssetTask, DayDatesView, RowCount};

use super::{Catalog, Summaries, state_on};
use crate::server::caller::Caller;
use crate::server::context::AppState;

/// The newest dates that have a row count.
const ROW_COUNTS_MAX: usize = 10;

/// Describes the asset at a position, with up to `nodes_max` assets of its lineage. Blocks.
pub(crate) fn details(
    catalog: &Catalog,
    caller: &Caller,
    summaries: &mut Summaries<'_>,
    (at, nodes_max): (usize, usize),
) -> Result<AssetDetails, String> {
    let (asset, (nodes, truncated)) = (&catalog.assets[at], around(catalog, caller, at, nodes_max));
    let position =
        BTreeMap::from_iter(nodes.iter().enumerate().map(|(position, &at)| (at, position)));
    let edges = nodes.iter().enumerate().flat_map(|(to, &at)| {
        let sources =
            catalog.neighbours[at][0].iter().filter(|(_, workflow)| caller.may_read(workflow));
        sources.filter_map(|(from, _)| position.get(from)).map(move |&from| [from, to])
    });
    let columns = asset.columns.as_ref().filter(|(workflow, _)| caller.may_read(workflow));
    let mut details = AssetDetails {
        asset: asset.view(caller, summaries)?,
        readers: asset.readers.iter().filter(|it| caller.may_read(&it.workflow)).cloned().collect(),
        columns: columns.map(|it| it.1.clone()).unwrap_or_default(),
        edges: BTreeSet::from_iter(edges).into_iter().collect(),
        nodes: nodes
            .iter()
            .map(|&at| catalog.assets[at].view(caller, summaries))
            .collect::<Result<_, _>>()?,
        truncated,
        ..AssetDetails::default()
    };
    let Some(AssetTask { workflow, task: Some(task), .. }) =
        &details.asset.producers.first().cloned()
    else {
        return Ok(details);
    };
    let (mut days, mut results) = (BTreeMap::<String, DayDatesView>::new(), Vec::new());
    summaries.visit(workflow, |date, local| {
        let Some((state, is_stale)) = state_on(date, task) else { return };
        let day = days.entry(local.chars().take("2026-11-20".len()).collect()).or_default();
        day.count(state, is_stale && state == DateState::Succeeded);
        let cell = date.task(task.as_str()).filter(|it| it.end == Some(TaskEnd::Succeeded));
        results.extend(cell.and_then(|it| Some((local.to_owned(), it.run?))));
    })?;
    details.days = Vec::from_iter(days.into_iter().map(|(day, mut view)| {
        view.day = day;
        view
    }));
    details.latest_run = results.first().map(|it| it.1);
    let last = summaries.of(workflow)?.tasks.get(task).and_then(|it| it.last_run);
    for (date, run) in results.into_iter().take(ROW_COUNTS_MAX) {
        let rows = match asset.is_uncounted {
            true => asset.rows.filter(|_| Some(run) == last),
            false => rows(summaries.app, run, task)?,
        };
        details.row_counts.extend(rows.map(|rows| RowCount { date, rows }));
    }
    Ok(details)
}

fn rows(app: &AppState, run: RunId, task: &Name) -> Result<Option<u64>, String> {
    let found = app.run(run).map_err(|error| error.detail)?;
    Ok(found.and_then(|it| {
        *it.run.tasks[it.definition.position(task.as_str())?].attempts.last()?.files.0?.rows
    }))
}

/// Returns an asset and those upstream and downstream of it, nearest first, and whether there are more.
fn around(catalog: &Catalog, caller: &Caller, center: usize, count: usize) -> (Vec<usize>, bool) {
    let (mut found, mut listed) = (vec![center], BTreeSet::from([center]));
    let mut open = std::collections::VecDeque::from([(center, 0), (center, 1)]);
    let mut seen = BTreeSet::from_iter(open.iter().copied());
    while let Some((at, side)) = open.pop_front() {
        for &(next, ref workflow) in &catalog.neighbours[at][side] {
            if !caller.may_read(workflow)
                || !catalog.assets[next].is_visible(caller)
                || !seen.insert((next, side))
            {
                continue;
            }
            if listed.insert(next) {
                if found.len() == count {
                    return (found, true);
                }
                found.push(next);
            }
            open.push_back((next, side));
        }
    }
    (found, false)
}
