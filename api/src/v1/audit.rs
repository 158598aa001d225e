//! The audit trail of user actions.

use std::sync::Arc;

use quorate_model::{Deed, LogIndex, Name};
use quorate_wire::error::Code;
use quorate_wire::page::Page;
use quorate_wire::time::Time;
use quorate_wire::view::DeedView;

use crate::server::context::Edge;
use crate::server::error::Failure;
use crate::server::feed::Topic;
use crate::server::long_poll::READ;
use crate::server::request::{Call, Query};
use crate::server::response::{Answered, found};

/// Audit records per read.
const READ_AT_ONCE: usize = 500;

/// Maximum reads per page. At this limit the page ends early, and the next page continues the scan.
const READS_MAX: usize = 20;

/// `GET /v1/audit`: list audit records, newest first.
pub(super) async fn list(call: Call) -> Answered {
    #[rustfmt::skip]
    let query = call.query(&[
        "who", "verb", "subject", "workflow", "after", "before", "limit", "page_token", "count",
        READ[0], READ[1], READ[2],
    ])?;
    let (filter, limit) = (Filter::of(query)?, query.limit()?);
    let position = query.page_position()?.and_then(|bytes| bytes.try_into().ok());
    let before = position.map(u64::from_be_bytes);
    let edge = Arc::clone(&call.edge);
    let (index, ()) = call.read(query, Topic::All, || Ok((newest(&edge)?, ()))).await?;
    let is_counted = query.flag("count")?;
    let read = move || {
        let total = is_counted.then(|| count(&edge, &filter)).transpose()?;
        Ok::<_, Failure>((page(&edge, &filter, before, limit)?, total))
    };
    let read = tokio::task::spawn_blocking(read).await;
    let broken =
        |error| Failure::new(Code::Internal, format!("cannot read the audit records: {error}"));
    let ((deeds, end), total) = read.map_err(broken)??;
    let views = deeds.into_iter().map(DeedView::from).collect();
    let end = end.map(u64::to_be_bytes);
    let page = query.page(views, end.as_ref().map(|end| &end[..]));
    Ok(found(index, &Page { total, ..page }))
}

/// A record must match every filter. Within one filter, any value matches.
#[derive(Clone, Debug)]
struct Filter {
    who: Vec<String>,
    verbs: Vec<String>,
    /// `run/ID`, or a kind: `run`.
    subjects: Vec<String>,
    workflows: Vec<String>,
    after: Option<Time>,
    before: Option<Time>,
}

impl Filter {
    fn of(query: Query<'_>) -> Result<Self, Failure> {
        let all = |name| query.all(name).map(str::to_owned).collect();
        Ok(Self {
            who: all("who"),
            verbs: all("verb"),
            subjects: all("subject"),
            workflows: all("workflow"),
            after: query.time("after")?,
            before: query.time("before")?,
        })
    }

    fn matches(&self, deed: &Deed) -> bool {
        let Deed { asker, gist, mark, .. } = deed;
        let kind = gist.subject.split('/').next().unwrap_or_default();
        let workflow = gist.workflow.as_ref().map(Name::as_str);
        let is_meant = |subject: &String| *subject == gist.subject || subject == kind;
        (self.who.is_empty() || self.who.contains(&asker.who))
            && (self.verbs.is_empty() || self.verbs.contains(&gist.verb))
            && (self.subjects.is_empty() || self.subjects.iter().any(is_meant))
            && (self.workflows.is_empty()
                || self.workflows.iter().any(|name| Some(name.as_str()) == workflow))
            && self.after.is_none_or(|Time(after)| mark.at >= after)
            && self.before.is_none_or(|Time(before)| mark.at < before)
    }
}

/// Returns the log index of the newest audit record.
fn newest(edge: &Edge) -> Result<LogIndex, Failure> {
    let deeds = edge.backend.deeds(None, 1)?;
    Ok(deeds.first().map_or(LogIndex(0), |deed| deed.mark.index))
}

/// Counts the matching records.
fn count(edge: &Edge, filter: &Filter) -> Result<u64, Failure> {
    let (mut count, mut before) = (0, None);
    loop {
        let (deeds, end) = page(edge, filter, before, usize::MAX)?;
        count += deeds.len() as u64;
        if end.is_none() {
            return Ok(count);
        }
        before = end;
    }
}

/// Returns a page, and the record number below which the next page starts.
fn page(
    edge: &Edge,
    filter: &Filter,
    mut before: Option<u64>,
    limit: usize,
) -> Result<(Vec<Deed>, Option<u64>), Failure> {
    let mut found: Vec<Deed> = Vec::new();
    for _ in 0..READS_MAX {
        let read = edge.backend.deeds(before, READ_AT_ONCE)?;
        let is_last = read.len() < READ_AT_ONCE;
        for deed in read {
            if found.len() == limit {
                return Ok((found, before));
            }
            before = Some(deed.number);
            if filter.after.is_some_and(|Time(after)| deed.mark.at < after) {
                return Ok((found, None));
            }
            if filter.matches(&deed) {
                found.push(deed);
            }
        }
        if is_last {
            return Ok((found, None));
        }
    }
    Ok((found, before))
}
