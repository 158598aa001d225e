//! Refuses a request that would repeat a success without the caller's consent.
//!
//! Retries, repairs, backfills and manual runs of a date all pass here, with the result of their
//! [`Review`](quorate_model::plan::Review).

use quorate_model::workflow::Definition;
use quorate_model::{Name, UnixMs};
use quorate_spec::Warning;
use quorate_wire::error::{Code, ValidationIssue};

use super::issue::warning;
use crate::resource::schedule::workflow_zone;
use crate::server::error::ApiError;

/// The most repeats that get a warning of their own.
const LISTED_MAX: usize = 10;

/// What a request says about the successes that it has not selected.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Consent {
    /// They must keep their results.
    pub(crate) keeps: bool,
    /// They may run again. A dry run starts nothing, and so needs no consent.
    pub(crate) allows: bool,
}

impl Consent {
    /// Returns the warnings for the `repeats`, if the request may go ahead.
    pub(crate) fn check(self, repeats: Vec<String>) -> Result<Vec<ValidationIssue>, ApiError> {
        let mut warnings = warnings(repeats);
        let Some(first) = warnings.first().map(|it| it.message.clone()) else {
            return Ok(warnings);
        };
        let detail = if self.keeps {
            format!("cannot keep every result: {first}; leave out --keep-results, or select tasks")
        } else if !self.allows {
            format!(
                "this would repeat work that has succeeded: {first}; pass --keep-results to keep \
                 it, or --yes to repeat it (in the API, keep_results or repeat_successes)"
            )
        } else {
            let help = "to repeat no success, pass --keep-results";
            warnings.last_mut().into_iter().for_each(|last| last.help = Some(help.to_owned()));
            return Ok(warnings);
        };
        Err(ApiError::new(Code::RepeatsSuccess, detail).with_errors(warnings))
    }

    /// Like [`check`](Self::check), for a task whose outcome is unknown.
    pub(crate) fn check_lost(self, task: Option<&Name>) -> Result<Vec<ValidationIssue>, ApiError> {
        let Some(id) = task else { return Ok(Vec::new()) };
        let message =
            format!("the outcome of task {id} is unknown, so this rerun may repeat its work");
        let help = "if the work is complete, use `quorate mark-success --rerun` instead";
        let detail = format!(
            "{message}; {help}, or else pass --from {id} or --yes (in the API, repeat_successes)"
        );
        let found = vec![warning(Warning::RepeatedLostWork, message, help.to_owned())];
        if self.allows {
            Ok(found)
        } else {
            Err(ApiError::new(Code::RepeatsSuccess, detail).with_errors(found))
        }
    }
}

/// Like [`Consent::check`], for a request that has no way to keep the results.
pub(crate) fn check_without_results(
    allows: bool,
    repeats: Vec<String>,
) -> Result<Vec<ValidationIssue>, ApiError> {
    let warnings = warnings(repeats);
    let Some(first) = warnings.first().filter(|_| !allows) else { return Ok(warnings) };
    let detail = format!(
        "this would repeat work that has succeeded: {}; pass --yes to repeat it (in the API, \
         repeat_successes)",
        first.message
    );
    Err(ApiError::new(Code::RepeatsSuccess, detail).with_errors(warnings))
}

fn warnings(repeats: Vec<String>) -> Vec<ValidationIssue> {
    let more = repeats.len().saturating_sub(LISTED_MAX);
    let more = (more > 0).then(|| format!("{more} more repeats are not shown"));
    let listed = repeats.into_iter().take(LISTED_MAX).chain(more);
    listed.map(|message| ValidationIssue::remark(Warning::RepeatedSuccess, message)).collect()
}

/// Adds the logical date to the repeats of a run, for a request with several dates.
pub(crate) fn dated(repeats: Vec<String>, at: UnixMs, of: &Definition) -> Vec<String> {
    let date = workflow_zone(of).date_time(at.0);
    repeats.into_iter().map(|repeat| format!("for {date}, {repeat}")).collect()
}
