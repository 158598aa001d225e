//! Declare withdrawn results to be fine.

use serde::{Deserialize, Serialize};

use crate::apply::output::Output;
use crate::state::State;
use crate::types::effect::Event;
use crate::types::id::{Name, UnixMs};
use crate::types::namespace_error::NamespaceError;
use crate::types::rejection::Rejection;
use crate::types::reply::Reply;

/// The most ranges of dates that one withdrawal keeps.
const RANGES_MAX: usize = 10_000;

/// Exempts dates from the present withdrawals of a workflow, so that they are no longer stale.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeepResults {
    /// Must exist.
    pub workflow: Name,
    /// The first and the last date of each range.
    pub dates: Vec<(UnixMs, UnixMs)>,
}

impl KeepResults {
    pub(super) fn apply(self, state: &mut State, output: &mut Output) -> Result<Reply, Rejection> {
        let Self { workflow, dates } = self;
        let Some(found) = state.workflows.get_mut(&workflow) else {
            return Err(Rejection::NoSuchWorkflow { workflow });
        };
        if found.withdrawals.iter().any(|it| it.kept.len() + dates.len() > RANGES_MAX) {
            let (objects, limit) = ("ranges of kept results".to_owned(), RANGES_MAX as u64);
            return Err(NamespaceError::TooMany { objects, limit }.into());
        }
        found.withdrawals.0.iter_mut().for_each(|it| it.kept.extend(&dates));
        output.events.push(Event::Workflows);
        Ok(Reply::Done)
    }
}
