//! The `formation` file, and the first log entries of a founder.
//!
//! The file holds a candidate's nonce and promises. Once the node has its first entries, the file
//! names only the cluster and its first version.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::io;
use std::path::Path;

use openraft::storage::RaftLogStorageExt as _;
use quorate_model::FormatVersion;

use super::plan::{Founder, Plan};
use crate::error::OpenError;
use crate::node::open::blocking;
use crate::platform;
use crate::platform::cluster_id::ClusterId;
use crate::platform::disk::{Directory, Disk};
use crate::store::identity::{Identity, REJOIN_ADVICE, replace_file, seal};
use crate::store::log_store::LogStore;
use crate::types::{LeaderId, LogId, MemberNode, Membership, Payload, RaftEntry};

pub(super) const FILE: &str = "formation";
const HEAD: &str = "quorate formation 1";

/// How many promises are kept. Forgetting one is safe: the node then joins under a new id.
const PLANS_MAX: usize = 64;

/// A candidate's nonce, and the plans that it has promised, oldest first.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Promises {
    pub(super) nonce: u128,
    pub(super) plans: Vec<Plan>,
}

enum Record {
    Missing,
    Corrupt,
    Promised(Promises),
    Founded(ClusterId, FormatVersion),
}

impl Promises {
    /// A new candidate.
    pub(super) fn fresh() -> io::Result<Self> {
        Ok(Self { nonce: u128::from_le_bytes(platform::secret()?), plans: Vec::new() })
    }

    /// Reads the promises in a directory that holds no node.
    pub(super) fn load(dir: &Path) -> io::Result<Self> {
        match read(dir)? {
            Record::Promised(promises) => Ok(promises),
            Record::Missing => Self::fresh(),
            // Both mean lost data, so the node is a new candidate.
            Record::Corrupt | Record::Founded(..) => {
                let fresh = Self::fresh()?;
                fresh.store(dir).map(|()| fresh)
            }
        }
    }

    pub(super) fn add(&mut self, plan: Plan) {
        self.plans.retain(|known| *known != plan);
        self.plans.push(plan);
        self.plans.drain(..self.plans.len().saturating_sub(PLANS_MAX));
    }

    /// Writes the file durably.
    pub(super) fn store(&self, dir: &Path) -> io::Result<()> {
        replace_file(&Directory::open(dir)?, FILE, &self.render())
    }

    fn render(&self) -> String {
        let mut text = format!("{HEAD}\nnonce {:032x}\n", self.nonce);
        for Plan { format, founders } in &self.plans {
            writeln!(text, "plan {format}").expect("writing to a String cannot fail");
            for Founder { address, nonce } in founders {
                writeln!(text, "founder {nonce:032x} {address}")
                    .expect("writing to a String cannot fail");
            }
        }
        seal(text)
    }
}

fn render_founded(cluster: ClusterId, format: FormatVersion) -> String {
    seal(format!("{HEAD}\nfounded {cluster} {format}\n"))
}

fn read(dir: &Path) -> io::Result<Record> {
    if !dir.is_dir() {
        return Ok(Record::Missing);
    }
    let bytes = match Directory::open(dir)?.open(FILE).and_then(|file| file.read_all()) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Record::Missing),
        read => read?,
    };
    Ok(std::str::from_utf8(&bytes).ok().and_then(parse).unwrap_or(Record::Corrupt))
}

/// Renders the result again and compares the whole string, which checks the CRC.
fn parse(text: &str) -> Option<Record> {
    let hex = |digits| u128::from_str_radix(digits, 16).ok();
    let mut lines = text.lines().skip(1).take_while(|line| !line.starts_with("crc32c"));
    let first = lines.next()?;
    if let Some(founded) = first.strip_prefix("founded ") {
        let (cluster, format) = founded.split_once(' ')?;
        let (cluster, format) = (cluster.parse().ok()?, FormatVersion(format.parse().ok()?));
        return (render_founded(cluster, format) == text)
            .then_some(Record::Founded(cluster, format));
    }
    let mut promises = Promises { nonce: hex(first.strip_prefix("nonce ")?)?, plans: Vec::new() };
    for line in lines {
        if let Some(format) = line.strip_prefix("plan ") {
            let format = FormatVersion(format.parse().ok()?);
            promises.plans.push(Plan { format, founders: Vec::new() });
        } else {
            let (nonce, address) = line.strip_prefix("founder ")?.split_once(' ')?;
            let founder = Founder { address: address.to_owned(), nonce: hex(nonce)? };
            promises.plans.last_mut()?.founders.push(founder);
        }
    }
    (promises.render() == text).then_some(Record::Promised(promises))
}

/// Writes the first entries if the node is a founder that does not have them all yet. Call this
/// before Raft starts. Returns the version at which the cluster starts, if the node is a founder.
/// Another release may have planned that version.
pub(crate) async fn begin_log(
    identity: &Identity,
    log: &mut LogStore,
) -> Result<Option<FormatVersion>, OpenError> {
    let (dir, cluster) = (identity.dir().to_owned(), identity.cluster());
    let from = dir.clone();
    let Promises { nonce, plans } = match blocking(move || Ok(read(&from)?)).await? {
        Record::Promised(promises) => promises,
        Record::Founded(founded, format) => return Ok((founded == cluster).then_some(format)),
        // Without the plan, node 1 would make itself the only voter.
        Record::Corrupt if log.last().is_none() => {
            let path = dir.join(FILE);
            return Err(OpenError::Refused(format!(
                "{} is corrupt; {REJOIN_ADVICE}",
                path.display()
            )));
        }
        Record::Corrupt | Record::Missing => return Ok(None),
    };
    let is_own =
        |plan: &Plan| plan.cluster() == cluster && plan.id_of(nonce) == Some(identity.node());
    let Some(plan) = plans.into_iter().find(is_own) else { return Ok(None) };
    let present = log.last().map(|(_, index)| index);
    let mut entries = first_entries(&plan)?;
    entries.retain(|entry| Some(entry.log_id.index) > present);
    if !entries.is_empty() {
        log.blocking_append(entries).await.map_err(|e| OpenError::Storage(e.to_string()))?;
    }
    let text = render_founded(cluster, plan.format);
    blocking(move || Ok(replace_file(&Directory::open(&dir)?, FILE, &text)?)).await?;
    Ok(Some(plan.format))
}

/// The membership, and one blank entry for each founder. An allocated node id is at least the index
/// of its entry, so the blank entries keep later ids apart from those of the founders.
fn first_entries(plan: &Plan) -> Result<Vec<RaftEntry>, OpenError> {
    let member =
        |founder: &Founder| MemberNode { address: founder.address.clone(), wants_vote: true };
    let nodes: BTreeMap<u64, MemberNode> = (1..).zip(plan.founders.iter().map(member)).collect();
    let membership = Membership::new(vec![nodes.keys().copied().collect()], nodes);
    let membership = membership.map_err(|error| OpenError::Raft(error.to_string()))?;
    let blanks = plan.founders.iter().map(|_| Payload::Blank);
    let payloads = std::iter::once(Payload::Membership(membership)).chain(blanks);
    // No leader has term 0, so these ids name the same entries on every node.
    let log_id = |index| LogId { leader_id: LeaderId { term: 0, node_id: 0 }, index };
    let entries = (0..).zip(payloads);
    Ok(entries.map(|(index, payload)| RaftEntry { log_id: log_id(index), payload }).collect())
}
