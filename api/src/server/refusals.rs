//! Reports refused requests in the server log, a metric and the audit trail.
//!
//! Anyone can cause a refusal, so the log and the audit trail get summaries at a bounded rate.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use futures_util::future::join_all;
use quorate_model::command::RecordAudit;
use quorate_model::{Actor, AuditAction, Command, Request};
use quorate_wire::error::Code;

use super::shared_backend::SharedBackend;

/// The errors that count as refusals.
const CODES: [Code; 5] = [
    Code::Unauthorized,
    Code::Forbidden,
    Code::BadSignature,
    Code::CrossSite,
    Code::TooManyFailures,
];

/// Time from the first refusal to its summary.
const FIRST_SUMMARY_AFTER: Duration = Duration::from_secs(10);

/// Time between summaries while refusals continue.
const SUMMARY_EVERY: Duration = Duration::from_secs(60);

/// Maximum sources that are counted separately between two summaries.
const SOURCES_MAX: usize = 1_000;

/// Maximum sources that a summary names. One more record counts the rest.
const RECORDS_MAX: usize = 10;

/// The refusals of one node.
#[derive(Debug)]
pub(crate) struct Refusals {
    backend: SharedBackend,
    counts: Mutex<Counts>,
}

#[derive(Debug, Default)]
struct Counts {
    /// Since the start of the node.
    totals: BTreeMap<Code, u64>,
    /// Since the last summary.
    sources: BTreeMap<Source, Tally>,
    /// Refusals since the last summary that are not in `sources`.
    others: u64,
    is_summary_planned: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Source {
    who: String,
    from: String,
    code: Code,
}

#[derive(Clone, Debug)]
struct Tally {
    count: u64,
    /// The route of the first request.
    route: String,
}

/// Counts an error if it is a refusal. `route` must not contain text that the client chose.
pub(crate) fn record(
    refusals: &Arc<Refusals>,
    code: Code,
    Actor { who, from }: Actor,
    route: &str,
) {
    if !CODES.contains(&code) {
        return;
    }
    let mut counts = refusals.counts();
    *counts.totals.entry(code).or_default() += 1;
    let (source, known) = (Source { who, from, code }, counts.sources.len());
    if let Some(tally) = counts.sources.get_mut(&source) {
        tally.count += 1;
    } else if known < SOURCES_MAX || (!source.who.is_empty() && known < 2 * SOURCES_MAX) {
        if known < RECORDS_MAX {
            let Source { who, from, .. } = &source;
            tracing::warn!(who, from, reason = code.text(), route, "refused a request");
        }
        counts.sources.insert(source, Tally { count: 1, route: route.to_owned() });
    } else {
        counts.others += 1;
    }
    if !std::mem::replace(&mut counts.is_summary_planned, true) {
        tokio::spawn(summarize(Arc::downgrade(refusals)));
    }
}

/// Writes summaries until a whole period passes without a refusal.
async fn summarize(refusals: Weak<Refusals>) {
    let mut delay = FIRST_SUMMARY_AFTER;
    loop {
        tokio::time::sleep(std::mem::replace(&mut delay, SUMMARY_EVERY)).await;
        let Some(refusals) = refusals.upgrade() else { return };
        let records = refusals.take_summary();
        if records.is_empty() {
            return;
        }
        let proposals = records.into_iter().map(|(asker, gist)| {
            let (who, from, summary) = (&asker.who, &asker.from, &gist.subject);
            tracing::warn!(who, from, summary, "summary of refused requests");
            let command = Command::NoteDeed(RecordAudit { gist });
            refusals.backend.propose(Request { asker: Some(asker), ..command.into() })
        });
        if let Some(error) = join_all(proposals).await.into_iter().find_map(Result::err) {
            tracing::warn!(%error, "cannot add refused requests to the audit trail");
        }
    }
}

impl Refusals {
    pub(crate) fn new(backend: SharedBackend) -> Self {
        Self { backend, counts: Mutex::default() }
    }

    fn counts(&self) -> MutexGuard<'_, Counts> {
        self.counts.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the audit records for the refusals since the last summary.
    fn take_summary(&self) -> Vec<(Actor, AuditAction)> {
        let mut counts = self.counts();
        let mut sources: Vec<_> = std::mem::take(&mut counts.sources).into_iter().collect();
        // Authenticated callers come first, so that anonymous noise cannot hide them.
        sources.sort_by_key(|(source, tally)| (source.who.is_empty(), Reverse(tally.count)));
        let rest: u64 = sources.iter().skip(RECORDS_MAX).map(|(_, tally)| tally.count).sum();
        let rest = rest + std::mem::take(&mut counts.others);
        let action = |text: String| AuditAction::new("refuse", "requests", &text);
        let named =
            sources.into_iter().take(RECORDS_MAX).map(|(source, Tally { count, route })| {
                let Source { who, from, code } = source;
                (Actor { who, from }, action(format!("{count} {} (first: {route})", code.text())))
            });
        let rest =
            (rest > 0).then(|| (Actor::default(), action(format!("{rest} from other clients"))));
        let records: Vec<_> = named.chain(rest).collect();
        counts.is_summary_planned = !records.is_empty();
        records
    }

    /// Returns the counter in the OpenMetrics text format.
    pub(crate) fn metrics(&self) -> String {
        let name = "quorate_requests_refused";
        let mut text = format!(
            "# HELP {name} API requests refused by authentication or authorization, by reason.\n\
             # TYPE {name} counter\n"
        );
        let counts = self.counts();
        for code in CODES {
            let count = counts.totals.get(&code).unwrap_or(&0);
            let _ = writeln!(text, "{name}_total{{reason=\"{}\"}} {count}", code.text());
        }
        text
    }
}
