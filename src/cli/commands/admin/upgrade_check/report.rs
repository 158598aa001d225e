//! Applies the pending changes to an inventory, and prints the result.

use std::collections::BTreeSet;
use std::io::{self, Write};

use quorate_runtime::escape;
use serde::Serialize;

use super::changes::{self, Rule};
use super::inventory::{Inventory, Unread};
use super::releases::Release;
use super::rules::{Hit, Subject, Verdict, each_workflow};
use crate::render::output::{BOLD, Cell, Format, Item, OutputArgs, PLAIN, counted, print_list};
use crate::session::exit::{Exit, Failure};

#[derive(Debug, Serialize)]
pub(super) struct Report {
    /// The oldest running release.
    from: String,
    to: String,
    cluster_version: u8,
    workflows_checked: usize,
    /// Whether `unread` is empty.
    complete: bool,
    pub(super) findings: Vec<Finding>,
    pub(super) unread: BTreeSet<Unread>,
    pub(super) not_checked: Vec<NotChecked>,
    #[serde(skip)]
    is_current: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(super) struct About {
    pub(super) change: &'static str,
    release: String,
    summary: &'static str,
}

#[derive(Debug, Serialize)]
pub(super) struct Finding {
    #[serde(flatten)]
    pub(super) subject: Subject,
    #[serde(flatten)]
    pub(super) about: About,
    #[serde(flatten)]
    pub(super) hit: Hit,
}

/// A change whose effect the stored objects do not show.
#[derive(Debug, Serialize)]
pub(super) struct NotChecked {
    #[serde(flatten)]
    pub(super) about: About,
    /// The number of workflows that use the feature.
    workflows: usize,
}

impl Report {
    pub(super) fn of(all: &Inventory<'_>) -> Self {
        let (mut findings, mut not_checked) = (Vec::new(), Vec::new());
        for change in changes::pending(&all.running) {
            let (release, summary) = (change.release.to_string(), change.summary);
            let about = About { change: change.name, release, summary };
            let mut hits = match change.rule {
                Rule::EachWorkflow(find) => each_workflow(all, |workflow| find(all, workflow)),
                Rule::Cluster(find) => find(all),
                Rule::Unseen(is_used) => {
                    let workflows = all.latest().filter(|it| is_used(all, it)).count();
                    not_checked.extend((workflows > 0).then_some(NotChecked { about, workflows }));
                    continue;
                }
            };
            hits.sort();
            hits.dedup();
            let finding = |(subject, hit)| Finding { subject, about: about.clone(), hit };
            findings.extend(hits.into_iter().map(finding));
        }
        findings.sort_by_key(|finding| finding.hit.verdict);
        let unread = all.unread();
        Self {
            from: all.running.oldest().to_string(),
            to: Release::own().to_string(),
            cluster_version: all.running.format.0,
            workflows_checked: all.latest().count(),
            complete: unread.is_empty(),
            findings,
            unread,
            not_checked,
            is_current: changes::pending(&all.running).next().is_none(),
        }
    }

    pub(super) fn is_clear(&self) -> bool {
        self.complete && self.findings.is_empty()
    }

    /// Fails if the check is incomplete and the format cannot show that.
    pub(super) fn print(&self, out: &mut dyn Write, args: &OutputArgs) -> anyhow::Result<()> {
        if args.is_human_readable() {
            return Ok(self.print_text(out)?);
        }
        if args.is_machine_readable() {
            print_list(out, args, &self.findings, self, 0)?;
        } else {
            let names: BTreeSet<_> = self.findings.iter().map(Item::id).collect();
            names.iter().try_for_each(|name| writeln!(out, "{name}"))?;
        }
        if self.complete || (!args.quiet && matches!(args.format, Format::Json | Format::Yaml)) {
            return Ok(());
        }
        let failure = Failure::new(Exit::Error, "the check is incomplete");
        Err(failure.hint("run it with `-o table` to see what could not be read").into())
    }

    pub(super) fn print_text(&self, out: &mut dyn Write) -> io::Result<()> {
        for section in self.findings.chunk_by(|a, b| a.hit.verdict == b.hit.verdict) {
            let title = match section[0].hit.verdict {
                Verdict::Affected => "Affected",
                Verdict::Undecided => "Undecided: check these yourself",
            };
            writeln!(out, "{BOLD}{title}{PLAIN}")?;
            section.chunk_by(|a, b| a.about == b.about).try_for_each(|it| print_change(out, it))?;
        }
        if !self.not_checked.is_empty() {
            writeln!(out, "{BOLD}Not checked: the stored workflows do not show the effect{PLAIN}")?;
            for NotChecked { about: About { release, summary, .. }, workflows } in &self.not_checked
            {
                writeln!(
                    out,
                    "  {release}: {summary} (up to {})",
                    counted(*workflows, "workflow")
                )?;
            }
            writeln!(out)?;
        }
        if !self.complete {
            writeln!(out, "{BOLD}Could not read{PLAIN}")?;
            for Unread { what, reason } in &self.unread {
                writeln!(out, "  {what}: {}", escape::line(reason))?;
            }
            writeln!(out)?;
        }
        writeln!(out, "{}", self.conclusion())
    }

    fn conclusion(&self) -> String {
        let Self { from, to, .. } = self;
        if self.is_current && self.complete {
            return "The cluster already runs this release, so there is nothing to check."
                .to_owned();
        }
        let named = |verdict| -> BTreeSet<_> {
            self.findings.iter().filter(|it| it.hit.verdict == verdict).map(Item::id).collect()
        };
        let affected = named(Verdict::Affected);
        let undecided = named(Verdict::Undecided).difference(&affected).count();
        let counts = format!("{} affected, {undecided} undecided", affected.len());
        let result = match (self.complete, self.findings.is_empty()) {
            (true, _) if self.not_checked.is_empty() => counts,
            (true, _) => {
                format!("{counts}, {} not checked", counted(self.not_checked.len(), "change"))
            }
            (false, true) => "the check is incomplete".to_owned(),
            (false, false) => format!("{counts}, and the check is incomplete"),
        };
        format!(
            "Checked {} and the settings for an upgrade from {from} to {to}: {result}.\nThe \
             changelog also lists the changes to all runs, to commands and to the nodes' options.",
            counted(self.workflows_checked, "workflow")
        )
    }
}

/// Prints the findings of one change. Neighbours with the same fix share it.
fn print_change(out: &mut dyn Write, findings: &[Finding]) -> io::Result<()> {
    let About { change, release, summary } = &findings[0].about;
    writeln!(out, "  {release}: {summary} [{change}]")?;
    for alike in findings.chunk_by(|a, b| a.hit.fix == b.hit.fix) {
        for Finding { subject: Subject { kind, name, version }, hit, .. } in alike {
            let version = version.map(|version| format!(" v{version}")).unwrap_or_default();
            writeln!(
                out,
                "    {BOLD}{kind} {name}{PLAIN}{version}: {}",
                escape::line(&hit.reason)
            )?;
        }
        writeln!(out, "      fix: {}", escape::line(&alike[0].hit.fix))?;
    }
    writeln!(out)
}

impl Item for Finding {
    const KIND: &'static str = "finding";
    const HEADINGS: &'static [&'static str] = &["NAME", "CHANGE"];
    const WIDE: usize = 0;

    fn id(&self) -> String {
        format!("{}/{}", self.subject.kind, self.subject.name)
    }

    fn cells(&self, _: u64) -> Vec<Cell> {
        vec![self.id().into(), self.about.change.into()]
    }
}
