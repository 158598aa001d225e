//! The audit trail of user actions.

use std::collections::BTreeMap;
use std::sync::Arc;

use quorate_model::{AuditAction, AuditRecord, LogIndex, Name, Namespace, Role};
use quorate_wire::error::Code;
use quorate_wire::page::Page;
use quorate_wire::time::Time;
use quorate_wire::view::AuditRecordView;

use crate::server::caller::Selection;
use crate::server::context::AppState;
use crate::server::error::ApiError;
use crate::server::feed::Topic;
use crate::server::long_poll::READ_PARAMETERS;
use crate::server::request::{Query, RequestContext};
use crate::server::response::{ApiResult, found};

/// Audit records per read.
const READ_AT_ONCE: usize = 500;

/// Maximum reads per page. At this limit the page ends early, and the next page continues the scan.
const READS_MAX: usize = 20;

pub(super) async fn list(context: RequestContext) -> ApiResult {
    #[rustfmt::skip]
    let query = context.query(&[
        "q", "who", "verb", "subject", "workflow", "after", "before", "limit", "page_token", "count",
        READ_PARAMETERS[0], READ_PARAMETERS[1], READ_PARAMETERS[2],
    ])?;
    let (filter, limit) = (Filter::of(&context, query)?, query.limit()?);
    let position = query.page_position()?.and_then(|bytes| bytes.try_into().ok());
    let before = position.map(u64::from_be_bytes);
    let app = Arc::clone(&context.app);
    let (index, ()) = context.read(query, Topic::All, || Ok((newest(&app)?, ()))).await?;
    let is_counted = query.flag("count")?;
    let read = move || {
        let total = is_counted.then(|| count(&app, &filter)).transpose()?;
        Ok::<_, ApiError>((page(&app, &filter, before, limit)?, total))
    };
    let read = tokio::task::spawn_blocking(read).await;
    let broken =
        |error| ApiError::new(Code::Internal, format!("cannot read the audit records: {error}"));
    let ((deeds, end), total) = read.map_err(broken)??;
    let views = deeds.into_iter().map(AuditRecordView::from).collect();
    let end = end.map(u64::to_be_bytes);
    let page = query.page(views, end.as_ref().map(|end| &end[..]));
    Ok(found(index, &Page { total, ..page }))
}

/// A record must match every filter. Within one filter, any value matches.
#[derive(Clone, Debug)]
struct Filter {
    /// The visible namespaces, each with its first visible entry. `None` means all records.
    namespaces: Option<BTreeMap<Namespace, LogIndex>>,
    /// Whether to add the changes to all namespaces themselves, as part of the cluster's records.
    with_cluster: bool,
    /// The words of a search, in lower case. A record needs all of them.
    words: Vec<String>,
    who: Vec<String>,
    verbs: Vec<String>,
    /// `run/ID`, or a kind: `run`.
    subjects: Vec<String>,
    workflows: Vec<String>,
    after: Option<Time>,
    before: Option<Time>,
}

impl Filter {
    fn of(
        RequestContext { app, caller, .. }: &RequestContext,
        query: Query<'_>,
    ) -> Result<Self, ApiError> {
        let workflows: Vec<_> =
            query.all("workflow").map(|text| caller.resolve_text(text)).collect();
        let is_wide = caller.selection == Selection::All || !workflows.is_empty();
        let is_visible = |name: &str| {
            caller.role_in(name) == Some(Role::Admin) && (is_wide || caller.selects(name))
        };
        // Earlier records belong to a deleted namespace with the same name.
        let namespaces: BTreeMap<_, _> = app.with_state(|state| {
            let visible = state.namespaces().filter(|(name, _)| is_visible(name.as_str()));

            visible.map(|(name, record)| (name.clone(), record.created.index)).collect()
        });
        let all = |name| query.all(name).map(str::to_owned).collect();
        Ok(Self {
            words: query.all("q").flat_map(str::split_whitespace).map(str::to_lowercase).collect(),
            who: all("who"),
            verbs: all("verb"),
            subjects: all("subject"),
            workflows,
            namespaces: (!(is_wide && caller.is_cluster_admin())).then_some(namespaces),
            with_cluster: is_visible(Namespace::DEFAULT.as_str()),
            after: query.time("after")?,
            before: query.time("before")?,
        })
    }

    fn matches(&self, record: &AuditRecord) -> bool {
        let AuditRecord { asker, gist, mark, .. } = record;
        let kind = gist.subject.split('/').next().unwrap_or_default();
        let workflow = gist.workflow.as_ref().map(Name::as_str);
        let owner = owner_of(gist);
        let local = || gist.subject.replacen(&format!("/{owner}::"), "/", 1);
        let is_match =
            |subject: &String| *subject == gist.subject || subject == kind || *subject == local();
        let is_owned = self
            .namespaces
            .as_ref()
            .is_none_or(|all| all.get(&owner).is_some_and(|first| mark.index >= *first));
        let has_words = || {
            let parts =
                [&asker.who, &asker.from, &gist.verb, &gist.subject, workflow.unwrap_or_default()];
            let text = parts.join(" ").to_lowercase();
            self.words.iter().all(|word| text.contains(word))
        };
        (is_owned || (self.with_cluster && kind == "namespace"))
            && (self.words.is_empty() || has_words())
            && (self.who.is_empty() || self.who.contains(&asker.who))
            && (self.verbs.is_empty() || self.verbs.contains(&gist.verb))
            && (self.subjects.is_empty() || self.subjects.iter().any(is_match))
            && (self.workflows.is_empty()
                || self.workflows.iter().any(|name| Some(name.as_str()) == workflow))
            && self.after.is_none_or(|Time(after)| mark.at >= after)
            && self.before.is_none_or(|Time(before)| mark.at < before)
    }
}

/// Returns the log index of the newest audit record.
fn newest(app: &AppState) -> Result<LogIndex, ApiError> {
    let deeds = app.backend.deeds(None, 1)?;
    Ok(deeds.first().map_or(LogIndex(0), |record| record.mark.index))
}

/// Counts the matching records.
fn count(app: &AppState, filter: &Filter) -> Result<u64, ApiError> {
    let (mut count, mut before) = (0, None);
    loop {
        let (deeds, end) = page(app, filter, before, usize::MAX)?;
        count += deeds.len() as u64;
        if end.is_none() {
            return Ok(count);
        }
        before = end;
    }
}

/// Returns a page, and the record number below which the next page starts.
fn page(
    app: &AppState,
    filter: &Filter,
    mut before: Option<u64>,
    limit: usize,
) -> Result<(Vec<AuditRecord>, Option<u64>), ApiError> {
    let mut found: Vec<AuditRecord> = Vec::new();
    for _ in 0..READS_MAX {
        let read = app.backend.deeds(before, READ_AT_ONCE)?;
        let is_last = read.len() < READ_AT_ONCE;
        for record in read {
            if found.len() == limit {
                return Ok((found, before));
            }
            before = Some(record.number);
            if filter.after.is_some_and(|Time(after)| record.mark.at < after) {
                return Ok((found, None));
            }
            if filter.matches(&record) {
                found.push(record);
            }
        }
        if is_last {
            return Ok((found, None));
        }
    }
    Ok((found, before))
}

/// Returns the namespace of a stored record, which has only text. Objects of the cluster count as
/// `default`.
fn owner_of(action: &AuditAction) -> Namespace {
    let mut words = action.subject.split('/');
    let (kind, id) = (words.next().unwrap_or_default(), words.next().unwrap_or_default());
    match &action.workflow {
        Some(workflow) => workflow.namespace(),
        None if kind == "namespace" => id.parse().unwrap_or_default(),
        None => Name::parse_full(id).map(|name| name.namespace()).unwrap_or_default(),
    }
}
