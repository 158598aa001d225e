//! Continues an attempt from the memo and the pipes that its keeper held: in the next agent, or in
//! a collector if the task exits while there is no agent.

use std::fs::File;
use std::io::{self, ErrorKind};
use std::os::fd::OwnedFd;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use quorate_model::workflow::OnMasterLoss;
use quorate_runtime::protocol::mask::Masks;
use tokio::net::unix::pipe;
use tokio::sync::oneshot;
use tokio_util::sync::CancellationToken;

use super::replication::Replication;
use super::{Attempt, Host, Memo, MemoExtension};
use crate::isolation::Protected;
use crate::keeper::{self, Exit, Termination};
use crate::logs::{Capture, Checkpoints, FetchedSecrets, Logs};
use crate::outbox::SavedResults;
use crate::outbox::journal::keep_if_reported;
use crate::workspace::Workspaces;
use crate::workspace::directory::ATTEMPTS;

/// The file that an agent locks exclusively until it has stopped reading the pipes of its tasks.
pub(crate) const AGENT_LOCK: &str = "agent.lock";

/// How often a collector checks whether a full disk has room again.
const FULL_RECHECK: Duration = Duration::from_secs(1);

/// Adopts an attempt that an earlier agent started.
///
/// # Errors
///
/// A human-readable reason if the memo or the pipes are invalid.
pub(crate) fn take_over(
    memo: &[u8],
    of: OnMasterLoss,
    pipes: Vec<OwnedFd>,
    host: &Host,
) -> Result<Attempt, String> {
    let (memo, extension) = Memo::decode(memo)?;
    let replication = Replication::of(&extension, host);
    let saved = host.results.get(memo.dispatch.task, memo.dispatch.token);
    let saved = saved.map(|report| (report.outcome, report.usage));
    let protected = host.isolator.boundaries.closed_to_artifacts(&extension.namespace);
    let attempt = adopt((memo, extension), of, pipes, &host.workspaces, &host.logs, protected)?;
    Ok(Attempt { replication, saved, ..attempt })
}

/// Finishes an attempt that has exited, and saves its result in the worker directory `dir`.
pub fn collect(
    dir: &Path,
    of: OnMasterLoss,
    memo: &keeper::Memo,
    exit: Exit,
    pipes: Vec<OwnedFd>,
) -> io::Result<()> {
    // The program of a remote job has no result, and an older agent would not read one.
    let Ok((memo, extension)) = Memo::decode(&memo.0) else { return Ok(()) };
    let Some(log_bytes_max) = extension.log_bytes_max else { return Ok(()) };
    // An agent that has only lost its connection still reads the same pipes.
    File::open(dir.join(AGENT_LOCK))?.lock_shared()?;
    let (dispatch, results) = (memo.dispatch, SavedResults::new(dir));
    // Finishing an attempt again would change files whose checksums are in its report.
    if results.get(dispatch.task, dispatch.token).is_some() || keep_if_reported(dir, &dispatch)? {
        return Ok(());
    }
    // Outputs that leave the pipes are lost if the log cannot be written.
    retry_while_full(|| results.check_room(dispatch.task, dispatch.token))?;
    let logs = Logs::new(dir.join(ATTEMPTS), log_bytes_max);
    let workspaces = Workspaces::new(dir.to_owned());
    let protected = Arc::new(Protected::inherit(&extension.hidden));
    let (exited, departure) = oneshot::channel();
    let _ = exited.send(Termination::Exited(exit));
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let finished = runtime.block_on(async {
        let attempt = adopt((memo, extension), of, pipes, &workspaces, &logs, protected);
        io::Result::Ok(attempt.map_err(io::Error::other)?.watch(departure).await)
    })?;
    let place = logs.place(dispatch.task, dispatch.attempt);
    if place.exists() {
        place.sync_artifacts()?;
    }
    let files = logs.end(dispatch.task, dispatch.attempt);
    let (report, _) = finished.into_report(files);
    retry_while_full(|| results.save(report.clone()))?;
    tracing::info!(%dispatch, "saved the result of a task until the worker restarts");
    Ok(())
}

fn retry_while_full(write: impl Fn() -> io::Result<()>) -> io::Result<()> {
    loop {
        let written = write();
        let kind = written.as_ref().err().map(io::Error::kind);
        if !matches!(kind, Some(ErrorKind::StorageFull | ErrorKind::QuotaExceeded)) {
            return written;
        }
        std::thread::sleep(FULL_RECHECK);
    }
}

fn adopt(
    (memo, extension): (Memo, MemoExtension),
    on_master_loss: OnMasterLoss,
    pipes: Vec<OwnedFd>,
    workspaces: &Workspaces,
    logs: &Logs,
    protected: Arc<Protected>,
) -> Result<Attempt, String> {
    let Memo { dispatch, artifacts, printed, workspace, secrets } = memo;
    let MemoExtension { workdir, limits, built_in, exit_codes, has_journal, .. } = extension;
    let masks = Masks::new(&secrets);
    masks.set_applied();
    let pipes = pipes.into_iter().map(pipe::Receiver::from_owned_fd);
    let pipes = pipes.collect::<Result<Vec<_>, _>>().map_err(|error| error.to_string())?;
    let Ok([stdout, stderr]) = <[_; 2]>::try_from(pipes) else {
        return Err("the task's stdout and stderr pipes are missing".to_owned());
    };
    let place = logs.place(dispatch.task, dispatch.attempt);
    let workspace = workspaces.inherit(workspace, on_master_loss);
    let follow = logs.begin(dispatch.task, dispatch.attempt);
    follow.fetched.get_or_init(|| FetchedSecrets::new(&masks, &secrets, &workspace).recall());
    let checkpoints = Checkpoints::new(workspace.checkpoint(), dispatch, &masks);
    let capture = Capture::recover(stdout, stderr, place.clone(), follow, checkpoints);
    #[rustfmt::skip]
    let attempt = Attempt {
        dispatch, artifacts, printed, place, workspace, capture, masks, workdir,
        protected, limits, built_in, exit_codes, replication: None, saved: None,
        interrupt: CancellationToken::new(), has_journal,
        omits_previews: extension.omits_previews, requires_jobs: extension.requires_jobs,
        rows: None,
    };
    Ok(attempt)
}
