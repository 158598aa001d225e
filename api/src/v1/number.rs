//! The numeric outputs and row counts of a workflow's logical dates.

use std::collections::BTreeSet;
use std::sync::Arc;

use quorate_model::plan::DateSource as _;
use quorate_model::{Date, DateState, Name, RunId};
use quorate_wire::error::Code;
use quorate_wire::view::{DateNumbersView, NumberView};

use crate::resource::date::{BATCH_DATES_MAX, BackendDates, Cursor, States, read};
use crate::server::context::AppState;
use crate::server::error::ApiError;
use crate::server::numbers::RunNumbers;
use crate::server::request::{Path, RequestContext};
use crate::server::response::{ApiResult, found};

const DATE_NUMBERS_MAX: usize = 200;

/// A page ends with the date that reaches this many numbers.
const PAGE_NUMBERS_MAX: usize = 20_000;

pub(super) async fn list(Path(name): Path<Name>, context: RequestContext) -> ApiResult {
    let query = context.query(&["from", "to", "state", "task", "limit", "page_token", "stale"])?;
    let (states, limit) = (States::of(query)?, query.limit()?);
    let task = query.one("task")?.map(str::to_owned);
    context.refresh(query).await?;
    let (index, mut cursor) = (context.app.applied(), Cursor::new(&context.app, &name)?);
    if let Some(task) = &task {
        check_task(&context.app, &name, task)?;
    }
    cursor.narrow(query)?;
    cursor.searches_upstream = states.has_stale();
    let (app, limit) = (Arc::clone(&context.app), limit.min(cursor.batch_max));
    let is_divided = app.with_state(|state| {
        let all = state.latest_definition(&name).map_or(&[][..], |it| &it.schedules);
        all.iter().any(|it| it.params != all[0].params)
    });
    let (items, rest) = read(&context.app, move |dates| {
        let (mut items, mut count) = (Vec::<DateNumbersView>::new(), 0);
        while items.len() < limit && cursor.can_continue() {
            let batch =
                cursor.next(dates, if states.is_empty() { limit } else { BATCH_DATES_MAX })?;
            for date in batch.iter().filter(|date| states.accepts(date)) {
                if let Some(last) = items.last()
                    && (items.len() == limit || count >= PAGE_NUMBERS_MAX)
                {
                    cursor.range.end = last.logical_time.0;
                    return Ok((items, cursor.range));
                }
                let mut view = DateNumbersView::of(date, cursor.zone.date_time(date.at.0));
                let schedules = if is_divided { date.run_schedules() } else { BTreeSet::new() };
                if schedules.is_empty() {
                    fill(&app, &mut view, (date, None), task.as_deref())?;
                }
                for own in schedules {
                    fill(&app, &mut view, (&date.of_schedule(own), Some(own)), task.as_deref())?;
                }
                count += view.numbers.len();
                items.push(view);
            }
        }
        Ok((items, cursor.range))
    })
    .await?;
    let end = rest.end.0.to_be_bytes();
    Ok(found(index, &query.page(items, (!rest.is_empty()).then_some(&end[..]))))
}

/// Refuses a task that no version of the workflow has.
fn check_task(app: &AppState, workflow: &Name, task: &str) -> Result<(), ApiError> {
    let is_known = app.with_state(|state| {
        let versions =
            state.workflows().get(workflow).into_iter().flat_map(|it| it.versions.values());
        versions.rev().any(|it| state.definition(it.definition).position(task).is_some())
    });
    let unknown =
        || ApiError::new(Code::NoSuchTask, format!("workflow {workflow} has no task {task}"));
    is_known.then_some(()).ok_or_else(unknown)
}

/// Adds the numbers of the results that count for the date.
fn fill(
    app: &AppState,
    view: &mut DateNumbersView,
    (date, schedule): (&Date, Option<&Name>),
    only: Option<&str>,
) -> Result<(), String> {
    // A repaired date has its results in a few runs.
    let mut runs: Vec<(RunId, Arc<RunNumbers>)> = Vec::new();
    for (id, task) in date.tasks().filter(|(id, _)| only.is_none_or(|only| id.as_str() == only)) {
        let Some(run) = task.run.filter(|_| task.state == DateState::Succeeded) else { continue };
        let at = runs.iter().position(|(known, _)| *known == run).unwrap_or(runs.len());
        if at == runs.len() {
            runs.push((run, numbers_of(app, date, run)?));
        }
        for (output, value) in runs[at].1.get(id).into_iter().flatten() {
            if view.numbers.len() == DATE_NUMBERS_MAX {
                view.truncated = true;
                return Ok(());
            }
            let mut number = NumberView::new(id.clone(), output.clone(), value.clone(), run);
            number.schedule = schedule.cloned();
            view.numbers.push(number);
        }
    }
    Ok(())
}

fn numbers_of(app: &AppState, date: &Date, run: RunId) -> Result<Arc<RunNumbers>, String> {
    if date.runs.iter().any(|record| record.run == run && record.is_expired) {
        return Ok(Arc::default());
    }
    if let Some(known) = app.numbers.get(run) {
        return Ok(known);
    }
    let found = BackendDates(&*app.backend).run(run)?;
    Ok(found.map(|found| app.numbers.add(&found)).unwrap_or_default())
}
