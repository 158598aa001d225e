//! `audit`: lists the audit trail.

use std::io::Write as _;

use quorate_client::AuditQuery;
use quorate_model::UnixMs;
use quorate_wire::time::{Span, Time};
use quorate_wire::view::AuditRecordView;

use crate::commands::runs::list;
use crate::render::local_time;
use crate::render::output::{Cell, Item, OutputArgs, print_list};
use crate::render::rows::age;
use crate::render::stdio::stdout;
use crate::session::connect::{self, now_ms};
use crate::session::exit::Exit;
use crate::session::options::Global;

/// Arguments of `quorate audit`.
#[derive(Clone, Debug, clap::Args)]
pub struct AuditArgs {
    /// Filter by target: run/ID, workflow/NAME, or a kind such as `secret`
    #[arg(value_name = "TARGET")]
    subjects: Vec<String>,
    /// Filter by token name (repeatable)
    #[arg(long, value_name = "TOKEN")]
    who: Vec<String>,
    /// Filter by action, such as `cancel` (repeatable)
    #[arg(long = "verb", value_name = "ACTION")]
    verbs: Vec<String>,
    /// Filter by workflow, including its runs and schedules (repeatable)
    #[arg(long = "workflow", value_name = "NAME")]
    workflows: Vec<String>,
    /// Show only records newer than this duration, such as 12h
    #[arg(long, value_name = "DURATION")]
    since: Option<Span>,
    /// Maximum number of records to show, newest first
    #[arg(long, default_value_t = 50, value_parser = list::limit)]
    limit: usize,
    #[command(flatten)]
    output: OutputArgs,
}

/// Prints the audit trail, newest first.
///
/// # Errors
///
/// Fails if the cluster is unreachable or the caller may not read the audit trail.
pub(crate) async fn audit(global: &Global, args: AuditArgs) -> anyhow::Result<Exit> {
    let AuditArgs { subjects, who, verbs, workflows, since, limit, output } = args;
    let after = since.map(|Span(since)| Time(UnixMs(now_ms().saturating_sub(since.0))));
    let query = AuditQuery { who, verbs, subjects, workflows, after, limit };
    let page = connect::client(global).await?.audit(&query).await?;
    let mut out = stdout();
    print_list(&mut out, &output, &page.items, &page, now_ms())?;
    out.flush()?;
    Ok(Exit::Done)
}

impl Item for AuditRecordView {
    const KIND: &'static str = "deed";
    const HEADINGS: &'static [&'static str] =
        &["ENTRY", "AGE", "ACTOR", "FROM", "ACTION", "TARGET", "WORKFLOW", "TIME"];
    const WIDE: usize = 2;

    fn id(&self) -> String {
        self.number.to_string()
    }

    fn cells(&self, now_ms: u64) -> Vec<Cell> {
        let or_nobody = |text: &str| if text.is_empty() { "-".to_owned() } else { text.to_owned() };
        vec![
            format!("@{}", self.index).into(),
            age(self.at, now_ms),
            or_nobody(&self.who).into(),
            or_nobody(&self.from).into(),
            self.verb.clone().into(),
            self.subject.clone().into(),
            Cell::maybe(self.workflow.as_ref()),
            local_time::show(self.at).into(),
        ]
    }
}
