//! Tells a task where its cursor stands.

use std::collections::BTreeMap;

use quorate_expression::{Context, ExpressionError};
use serde_json::{Value, json};

use super::expression::{TaskScope, TemplateError};
use crate::state::State;
use crate::types::progress::{
    CURSOR_NAMES, CURSOR_VARIABLES, CURSORS_MAX, CursorMark, LOAD_FACTS, LoadFacts, Progress,
};

/// How many receipts a load gets. A task that loads more tables in turn reports some rows twice.
const RECEIPTS_MAX: usize = 50;

/// The values that a task with a cursor or with `dated_by` receives.
#[derive(Default)]
pub(super) struct Given {
    /// The start and the end for a task that is no copy. Null if there is none.
    range: [Value; 2],
    load: Option<LoadFacts>,
}

impl Given {
    pub(super) fn of(state: &State, scope: &TaskScope<'_>) -> Result<Self, TemplateError> {
        let &TaskScope { run, definition, task, item, .. } = scope;
        let cursor = task.cursor.as_deref();
        if cursor.is_none() && !*task.is_dated {
            return Ok(Self::default());
        }
        let none = Progress::default();
        let progress = state.progress(&run.workflow, &task.id).map_or(&none, |it| &**it);
        let params = cursor.map(|it| it.params_of(&run.params.value(), definition, Some(progress)));
        let marks = params.as_ref().map(|it| progress.marks_of(it));
        let (marks, at) = (marks.unwrap_or_default(), run.mark_date());
        let is_older = marks.last().is_some_and(|last| last.at > at);
        let own = marks.iter().position(|it| it.at == at);
        let value = |mark: &&CursorMark| mark.value.value();
        let reset = progress.reset.as_ref().map(|it| (it.at.0, it.value.value()));
        let (reset, mut given) = (reset.unwrap_or_default(), Self::default());
        if cursor.is_some() && marks.is_empty() && progress.cursors().len() >= CURSORS_MAX {
            return Err(refusal(format!(
                "the task has cursors for {CURSORS_MAX} sets of parameters, which is the limit; \
                 read the parameters that change with each run in another task"
            )));
        }
        if cursor.is_some_and(|it| !it.is_in_target) {
            if progress.is_trimmed && is_older && marks[0].at >= at {
                let reason = "this date is so old that its range is no longer known";
                return Err(refusal(reason.to_owned()));
            }
            let start = marks[..own.unwrap_or(marks.len())].last().map(value);
            // A later date has done the work of an older one without a mark, so its range is empty.
            let end = own.map_or_else(|| marks.last(), |own| marks.get(own)).filter(|_| is_older);
            given.range = [start.unwrap_or_else(|| reset.1.clone()), end.map(value).into()];
            // The date has ended before there was a position, and no end would mean all data.
            if is_older && is_unset(&given.range[1]) {
                given.range = [(); 2].map(|()| marks.last().map(value).into());
            }
        }
        given.load = (*task.is_dated || cursor.is_some_and(|it| it.is_in_target)).then(|| {
            let newest = progress.loads.iter().rev().take(RECEIPTS_MAX);
            LoadFacts {
                writer: state.writer(&run.workflow, &task.id),
                slot: json!([params.map(|it| it.value()), item.map(|it| it.1.value())]),
                counts: run.records_progress(),
                is_older,
                own: own.map(|own| value(&marks[own])).into(),
                reset,
                receipts: newest.map(|it| it.rows.receipt.clone()).collect(),
            }
        });
        Ok(given)
    }

    fn named(&self, names: [&'static str; 2]) -> impl Iterator<Item = (&'static str, &Value)> {
        names.into_iter().zip(&self.range).filter(|(_, it)| !is_unset(it))
    }

    pub(super) fn add_names(&self, context: &mut Context) {
        self.named(CURSOR_NAMES).for_each(|(name, value)| context.set(name, value));
    }

    /// Completes a task whose templates are evaluated.
    pub(super) fn add(self, env: &mut BTreeMap<String, String>, params: &mut Value) {
        let text = |value: &Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
        env.extend(self.named(CURSOR_VARIABLES).map(|(name, it)| (name.to_owned(), text(it))));
        if let Some(facts) = self.load {
            params[LOAD_FACTS] = json!(facts);
        }
    }
}

fn is_unset(position: &Value) -> bool {
    position.is_null() || position == ""
}

fn refusal(reason: String) -> TemplateError {
    TemplateError { place: "cursor".to_owned(), reason: ExpressionError::Failed { reason } }
}
