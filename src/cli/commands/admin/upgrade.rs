//! `quorate cluster upgrade`: the progress of a rolling upgrade, its hold and its end.

use std::io::Write;

use quorate_client::Client;
use quorate_model::FormatVersion;
use quorate_wire::view::{MemberVersionView, MemberView, UpgradeView};

use crate::render::output::{Cell, Item, OutputArgs, print_id, print_list};
use crate::render::stdio::stdout;
use crate::session::connect::{self, now_ms};
use crate::session::exit::{Exit, Failure};
use crate::session::options::Global;

/// Subcommands of `quorate cluster upgrade` that use the API.
#[derive(Clone, Debug, clap::Subcommand)]
pub enum UpgradeVerb {
    /// Show the cluster version and the release of each node
    Status(OutputArgs),
    /// Keep the cluster version unchanged, so that nodes can be rolled back
    Hold(OutputArgs),
    /// Raise the cluster version and remove the hold; this cannot be undone
    Finalize(OutputArgs),
}

/// Runs a subcommand and prints the resulting status.
///
/// # Errors
///
/// If the cluster does not respond, or a node is too old to finalize.
pub async fn run(global: &Global, verb: UpgradeVerb) -> anyhow::Result<Exit> {
    let (client, out) = (&connect::cluster_client(global).await?, &mut stdout());
    let (view, args) = match verb {
        UpgradeVerb::Status(args) => (client.upgrade_status().await?, args),
        UpgradeVerb::Hold(args) => (client.hold_upgrade().await?, args),
        UpgradeVerb::Finalize(args) => (finalize(client).await?, args),
    };
    if !args.is_human_readable() {
        print_id(out, &args, "cluster-version", &view.cluster_version, &view)?;
        return Ok(Exit::Done);
    }
    writeln!(out, "Cluster version {}\n", summary(&view))?;
    print_list(out, &args, &view.members, &view.members, now_ms())?;
    Ok(Exit::Done)
}

async fn finalize(client: &Client) -> anyhow::Result<UpgradeView> {
    let view = client.upgrade_status().await?;
    let (latest, newest) = (FormatVersion::LATEST.0.into(), newest_supported(&view));
    let old = behind(&view.members, newest);
    // A server finalizes at its own version. An older one would report success, and remove the hold
    // in the middle of the upgrade.
    if view.supported_version < newest.max(latest) && !old.is_empty() {
        let failure = Failure::new(Exit::Conflict, format!("cannot finalize: waiting for {old}"));
        return Err(failure.hint("upgrade or remove these nodes first").into());
    }
    Ok(client.finalize_upgrade().await?)
}

/// The newest cluster version that any member is known to support.
fn newest_supported(view: &UpgradeView) -> u32 {
    let known = view.members.iter().filter_map(|member| member.supported_version);
    known.fold(view.supported_version, u32::max)
}

/// The cluster version, and what happens to it next.
pub(crate) fn summary(view: &UpgradeView) -> String {
    let UpgradeView { cluster_version: current, held, members, .. } = view;
    let newest = newest_supported(view);
    let behind = behind(members, newest);
    if *held {
        format!("{current} (held until `quorate cluster upgrade finalize`)")
    } else if newest <= *current {
        current.to_string()
    } else if behind.is_empty() {
        format!("{current} (rises to {newest} within a minute)")
    } else {
        format!("{current} (version {newest} is waiting for {behind})")
    }
}

/// Names the members that are not known to support a cluster version.
fn behind(members: &[MemberVersionView], version: u32) -> String {
    let behind = members.iter().filter(|member| member.supported_version < Some(version));
    behind.map(|member| format!("node {}", member.id)).collect::<Vec<_>>().join(", ")
}

impl Item for MemberVersionView {
    const KIND: &'static str = "member";
    const HEADINGS: &'static [&'static str] = &["NODE", "ADDRESS", "VERSION", "SUPPORTS"];
    const WIDE: usize = 0;

    fn id(&self) -> String {
        self.id.to_string()
    }

    fn cells(&self, _: u64) -> Vec<Cell> {
        let supports = Cell::maybe(self.supported_version.map(|version| version.to_string()));
        vec![self.id().into(), self.address.clone().into(), version(Some(self)), supports]
    }
}

/// A row of `cluster status`: a member and its release.
#[derive(serde::Serialize)]
pub(crate) struct VersionedMember<'a>(&'a MemberView, Option<&'a MemberVersionView>);

/// Pairs each member with its release.
pub(crate) fn with_versions<'a>(
    members: &'a [MemberView],
    versions: &'a UpgradeView,
) -> Vec<VersionedMember<'a>> {
    let release = |id| versions.members.iter().find(|known| known.id == id);
    members.iter().map(|member| VersionedMember(member, release(member.id))).collect()
}

impl Item for VersionedMember<'_> {
    const KIND: &'static str = "member";
    const HEADINGS: &'static [&'static str] = &["NODE", "ADDRESS", "ROLE", "MATCHED", "VERSION"];
    const WIDE: usize = 0;

    fn id(&self) -> String {
        self.0.id()
    }

    fn cells(&self, now_ms: u64) -> Vec<Cell> {
        self.0.cells(now_ms).into_iter().chain([version(self.1)]).collect()
    }
}

fn version(member: Option<&MemberVersionView>) -> Cell {
    member.and_then(|member| member.version.as_deref()).unwrap_or("unknown").into()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn summary_of(cluster_version: u32, held: bool, supported: &[Option<u32>]) -> String {
        let members = (1..).zip(supported).map(|(id, &supported_version)| MemberVersionView {
            id,
            address: String::new(),
            version: None,
            supported_version,
        });
        let members = members.collect();
        summary(&UpgradeView { cluster_version, supported_version: 2, held, members })
    }

    #[test]
    fn summary_explains_what_the_upgrade_waits_for() {
        assert_eq!(summary_of(2, false, &[Some(2), None]), "2");
        assert_eq!(summary_of(1, false, &[Some(2)]), "1 (rises to 2 within a minute)");
        assert_eq!(
            summary_of(1, false, &[Some(2), Some(1), None]),
            "1 (version 2 is waiting for node 2, node 3)"
        );
        assert!(summary_of(1, true, &[Some(2)]).starts_with("1 (held until"));
    }
}
