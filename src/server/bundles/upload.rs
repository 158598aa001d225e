//! Uploads: an archive is validated on the node that receives it, and then pushed to the voters.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::BufReader;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use quorate_api::backend::{BundleError, ByteStream};
use quorate_api::bundle::{self, Summary};
use quorate_model::{BundleId, Namespace};
use quorate_raft::{IncomingBundle, Member, platform};
use quorate_runtime::output::range;
use quorate_runtime::output::replicas::ProjectRequest;
use quorate_runtime::output::replicas::pack::Piece;
use tokio::time::Instant;

use super::{Bundles, ask, unreachable};

/// A write of an upload has stalled if it takes this long, plus the time for its bytes, and this
/// many times as long as an fsync on another node.
const STALL_MIN: Duration = Duration::from_secs(4);
const BYTES_PER_SECOND_MIN: u64 = 1024 * 1024;
const SLOWER_MAX: u32 = 8;

impl Bundles {
    /// Receives an archive, and returns once a quorum of voters has it on disk. The caller then
    /// proposes the command that lists it. An archive that is never listed is deleted later. Returns
    /// `None` if the archive does not fit in the `quota` of a namespace.
    ///
    /// # Errors
    ///
    /// If the archive is invalid, or too few voters can store it.
    pub(crate) async fn upload(
        self: &Arc<Self>,
        id: BundleId,
        mut archive: ByteStream,
        quota: Option<(Namespace, u64)>,
    ) -> Result<Option<Summary>, BundleError> {
        let mut incoming =
            self.unless_stalled(0, self.on_disk(move |store| store.receive(id))).await?;
        while let Some(piece) = archive.recv().await {
            let piece = piece.map_err(|error| {
                BundleError::Invalid(format!("the upload did not finish: {error}"))
            })?;
            if incoming.bytes() + piece.len() as u64 > self.size_max {
                return Err(BundleError::Invalid(format!(
                    "the bundle exceeds the limit of {} bytes; remove files from it, or raise \
                     bundle_max_size in the server configuration",
                    self.size_max
                )));
            }
            incoming = self.unless_stalled(incoming.bytes(), self.append(incoming, piece)).await?;
        }
        incoming.verify().map_err(|error| BundleError::Invalid(error.to_string()))?;
        let (path, bytes) = (incoming.path().to_owned(), incoming.bytes());
        let index = self.on_disk(move |_| Ok(bundle::index(BufReader::new(File::open(path)?))));
        let index = index.await?.map_err(|error| BundleError::Invalid(error.to_string()))?;
        let Some(incoming) = self.admit(incoming, quota).await? else { return Ok(None) };
        self.unless_stalled(bytes, self.commit(incoming)).await?;
        self.replicate(id).await?;
        Ok(Some(Summary { id, bytes, files: index.len() as u64 }))
    }

    /// Gives up a write if this node's disk is far slower than another node's, so that the client
    /// tries that node. `bytes` may have to reach the disk first.
    async fn unless_stalled<T>(
        &self,
        bytes: u64,
        write: impl Future<Output = Result<T, BundleError>>,
    ) -> Result<T, BundleError> {
        let (started, node) = (Instant::now(), self.node.id());
        let stalled = async {
            tokio::time::sleep(STALL_MIN + Duration::from_secs(bytes / BYTES_PER_SECOND_MIN)).await;
            loop {
                let others = self.node.vitals().into_iter().filter(|other| other.node != node);
                let fastest = others.filter_map(|other| other.sync).min();
                if fastest.is_some_and(|sync| started.elapsed() > SLOWER_MAX * sync) {
                    return;
                }
                tokio::time::sleep(STALL_MIN).await;
            }
        };
        tokio::select! {
            written = write => written,
            () = stalled => Err(BundleError::Unavailable(format!(
                "the disk of node {node} has not answered for {} s; try another node",
                started.elapsed().as_secs()
            ))),
        }
    }

    /// Pushes a stored archive to the voters, until a quorum has it. Slower pushes continue in the
    /// background.
    async fn replicate(self: &Arc<Self>, id: BundleId) -> Result<(), BundleError> {
        let push = |peer: Member| {
            let bundles = Arc::clone(self);
            tokio::spawn(async move { (peer.id, bundles.push(&peer, id).await) })
        };
        let (mut stored, mut asked) = (BTreeSet::from([self.node.id()]), BTreeSet::new());
        let (mut pushes, mut failures) = (FuturesUnordered::new(), Vec::new());
        loop {
            // The members may change during a long upload.
            let status = self.node.status();
            if is_quorum(&status.members, status.members_changing, &stored) {
                return Ok(());
            }
            let voters = self.peers().into_iter().filter(|peer| peer.voter || peer.wants_vote);
            pushes.extend(voters.filter(|peer| asked.insert(peer.id)).map(push));
            match pushes.next().await {
                Some(Ok((peer, Ok(())))) => drop(stored.insert(peer)),
                Some(Ok((peer, Err(error)))) => failures.push(format!("; node {peer}: {error}")),
                Some(Err(error)) => failures.push(format!("; {error}")),
                None => {
                    return Err(BundleError::Unavailable(format!(
                        "could not store the bundle on a quorum of voters{}; try again",
                        failures.concat()
                    )));
                }
            }
        }
    }

    async fn push(&self, peer: &Member, id: BundleId) -> Result<(), BundleError> {
        let mut connection = self.connect(peer).await.map_err(|error| unreachable(&error))?;
        // A node that lost its disk answers at the address of its old id, and must not count twice.
        let node: u64 = ask(&mut connection, ProjectRequest::NodeId).await?;
        if node != peer.id {
            return Err(BundleError::Unavailable(format!("node {node} answers at its address")));
        }
        if ask(&mut connection, ProjectRequest::ClaimBundle(id)).await? {
            return Ok(());
        }
        let (file, mut offset) = (Arc::new(self.get(id).await?), 0);
        loop {
            let file = Arc::clone(&file);
            let part = self.on_disk(move |_| range::read_part(&*file, offset)).await?;
            offset += part.bytes.len() as u64;
            let is_last = offset >= part.size;
            let piece = Piece { bytes: part.bytes, is_last };
            let kept: Result<(), String> =
                ask(&mut connection, ProjectRequest::KeepBundle { id, piece }).await?;
            kept.map_err(BundleError::Unavailable)?;
            if is_last {
                return Ok(());
            }
        }
    }

    /// Answers [`ProjectRequest::ClaimBundle`].
    pub(crate) async fn claim(&self, id: BundleId) -> bool {
        let store = self.node.bundles().clone();
        matches!(platform::blocking(move || store.claim(id)).await, Ok(Ok(true)))
    }

    /// Stores a piece that a peer pushes. `begun` holds what its connection has sent so far.
    ///
    /// # Errors
    ///
    /// If the archive cannot be written or does not match its id. The peer must then start again.
    pub(crate) async fn keep(
        &self,
        begun: &mut Option<IncomingBundle>,
        id: BundleId,
        piece: Piece,
    ) -> Result<(), BundleError> {
        let incoming = match begun.take().filter(|begun| begun.id() == id) {
            Some(incoming) => incoming,
            None => self.on_disk(move |store| store.receive(id)).await?,
        };
        let incoming = self.append(incoming, piece.bytes).await?;
        if piece.is_last {
            return self.commit(incoming).await;
        }
        *begun = Some(incoming);
        Ok(())
    }
}

/// Whether the nodes in `stored` are a majority of the voters.
///
/// During a membership change they must also be a majority of the current, outgoing and incoming
/// voters together, which stands in for the other half of the joint configuration.
fn is_quorum(members: &[Member], is_changing: bool, stored: &BTreeSet<u64>) -> bool {
    let is_majority = |counts: fn(&Member) -> bool| {
        let counted = || members.iter().filter(|member| counts(member));
        2 * counted().filter(|member| stored.contains(&member.id)).count() > counted().count()
    };
    is_majority(|member| member.voter)
        && (!is_changing || is_majority(|member| member.voter || member.wants_vote))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Builds members 1, 2 and so on: `v` is a voter, `j` is becoming one, and `l` is a learner.
    fn members(roles: &str) -> Vec<Member> {
        let member = |(id, role)| Member {
            id,
            address: String::new(),
            voter: role == 'v',
            wants_vote: role != 'l',
            matched_index: None,
            last_contact: None,
        };
        (1..).zip(roles.chars()).map(member).collect()
    }

    #[test]
    fn only_a_majority_of_voters_is_a_quorum() {
        for (roles, is_changing, stored, expected) in [
            ("v", false, &[1][..], true),
            ("vv", false, &[1], false),
            ("vvv", false, &[1, 3], true),
            ("vvvll", false, &[1, 4, 5], false),
            ("vjj", false, &[1], true),
            ("vjj", true, &[1], false),
            ("vjj", true, &[2, 3], false),
            ("vjj", true, &[1, 3], true),
            ("", false, &[1], false),
        ] {
            let found = is_quorum(&members(roles), is_changing, &stored.iter().copied().collect());
            assert_eq!(found, expected, "{roles} {is_changing} {stored:?}");
        }
    }
}
