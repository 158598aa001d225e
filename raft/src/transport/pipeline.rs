//! Decides when a replication stream takes its next request.
//!
//! After each commit, openraft sends every follower an append without entries, only to announce
//! the commit index. That doubles the messages of a busy cluster. A stream therefore waits briefly
//! for the next entry, which carries the commit index anyway.

use std::time::Duration;

use tokio::sync::watch;

/// How long after sending entries a stream waits for more. Until then, a follower may not know that
/// the entries are committed. It does not delay a request that went through that follower.
const LINGER: Duration = Duration::from_millis(5);

/// Holds a stream back while its next request could only announce a commit.
#[derive(Clone, Debug)]
pub(super) struct Linger {
    /// The index of the last entry that was appended to this node's log.
    appended: watch::Receiver<u64>,
    /// Changes when a follower waits to apply a committed entry.
    awaited: watch::Receiver<()>,
    /// The last entry of the previous request, if it had any.
    sent: Option<u64>,
}

impl Linger {
    pub(super) fn new(appended: watch::Receiver<u64>, awaited: watch::Receiver<()>) -> Self {
        Self { appended, awaited, sent: None }
    }

    /// Records a request, with the index of its last entry.
    pub(super) fn note(&mut self, last_entry: Option<u64>) {
        self.sent = last_entry;
    }

    /// Returns when the stream should take its next request.
    pub(super) async fn wait(&mut self) {
        if let Some(sent) = self.sent {
            tokio::select! {
                biased;
                _ = self.appended.wait_for(|&appended| appended > sent) => {}
                _ = self.awaited.changed() => {}
                () = tokio::time::sleep(LINGER) => {}
            }
        }
        self.awaited.mark_unchanged();
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[tokio::test]
    async fn lingers_until_an_entry_or_a_waiting_follower() {
        let (appended, awaited) = (watch::Sender::new(7), watch::Sender::new(()));
        let mut linger = Linger::new(appended.subscribe(), awaited.subscribe());
        assert!(linger.wait().now_or_never().is_some(), "nothing was sent yet");

        linger.note(Some(7));
        assert!(linger.wait().now_or_never().is_none());
        awaited.send_replace(());
        assert!(linger.wait().now_or_never().is_some());
        assert!(linger.wait().now_or_never().is_none());
        appended.send_replace(8);
        assert!(linger.wait().now_or_never().is_some());

        linger.note(Some(8));
        linger.wait().await;
    }
}
