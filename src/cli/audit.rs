//! `audit`: what people did, and who.

use std::io::Write as _;

use quorate_api::client::AuditQuery;
use quorate_api::time::{Span, Time};
use quorate_api::view::DeedView;
use quorate_model::UnixMs;

use super::connect::{self, now_ms};
use super::exit::Exit;
use super::output::{Cell, Item, OutputArgs, print_list};
use super::rows::age;
use super::{Global, stdout};

/// What `quorate audit` is told.
#[derive(Clone, Debug, clap::Args)]
pub(super) struct AuditArgs {
    /// Only what was done to this: run/ID, workflow/NAME, or a kind, as `secret`
    #[arg(value_name = "WHAT")]
    subjects: Vec<String>,
    /// Only what was done with this token; repeat for more
    #[arg(long, value_name = "TOKEN")]
    who: Vec<String>,
    /// Only this, as `cancel`; repeat for more
    #[arg(long = "verb", value_name = "VERB")]
    verbs: Vec<String>,
    /// Only what concerns this workflow, its runs and schedules; repeat for more
    #[arg(long = "workflow", value_name = "NAME")]
    workflows: Vec<String>,
    /// Only the last so long, as 12h
    #[arg(long, value_name = "SPAN")]
    since: Option<Span>,
    /// At most this many, the newest
    #[arg(long, default_value_t = 50, value_parser = super::list::limit)]
    limit: usize,
    #[command(flatten)]
    output: OutputArgs,
}

/// Prints the audit trail, newest first.
///
/// # Errors
///
/// If the cluster does not answer, or does not let one see it.
pub(super) async fn audit(global: &Global, args: AuditArgs) -> anyhow::Result<Exit> {
    let AuditArgs { subjects, who, verbs, workflows, since, limit, output } = args;
    let after = since.map(|Span(since)| Time(UnixMs(now_ms().saturating_sub(since.0))));
    let query = AuditQuery { who, verbs, subjects, workflows, after, limit };
    let page = connect::client(global).await?.audit(&query).await?;
    let mut out = stdout();
    print_list(&mut out, &output, &page.items, &page, now_ms())?;
    out.flush()?;
    Ok(Exit::Done)
}

impl Item for DeedView {
    const KIND: &'static str = "deed";
    const HEADINGS: &'static [&'static str] =
        &["ENTRY", "AGE", "WHO", "FROM", "DID", "TO", "WORKFLOW", "AT"];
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
            super::local_time::show(self.at).into(),
        ]
    }
}
