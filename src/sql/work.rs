//! Runs a task's statements on an open session, and commits them.

use std::time::{Duration, Instant};

use quorate_spec::sql::{Dialect, Statement};

use super::copy::Loader;
use super::once::{self, CompletionRecord};
use super::progress::{Progress, Stage};
use super::session::{Pending, Reach, Session, StatementResult, failure};
use super::transaction::{self, Effect};
use super::{Params, Task, judge, offsets, preview, shown, storage_engine, zone};
use quorate_runtime::task::{AttemptIdentity, Failure, Outputs, log_line};

/// How many times to try to terminate the session of an earlier attempt.
const CLAIMS_MAX: u32 = 100;

/// Delay between those tries.
const CLAIM_EVERY: Duration = Duration::from_millis(100);

/// Poll interval while the server finishes the work of an earlier attempt.
const WAIT_EVERY: Duration = Duration::from_secs(1);

pub(super) async fn work<S: Loader>(
    session: &mut S,
    params: &Params,
    identity: &AttemptIdentity,
    progress: &Progress,
) -> Result<Outputs, Failure> {
    let mut task = Task::new(params, session.dialect(), session.abilities())?;
    if !task.abilities.has_transactions && task.statements.len() > 1 && params.transaction.is_none()
    {
        log_line("note: the server has no transactions, so each statement takes effect by itself");
    }
    if let Some(name) = &params.timezone {
        zone::set(session, name).await?;
    }
    offsets::adapt(session, &mut task).await?;
    if storage_engine::check(session, &task).await? {
        // The cluster must know that a rollback will not undo the work.
        progress.enter(Stage::Autocommit).await?;
    }
    if task.dialect != Dialect::Sqlite {
        let is_busy = params.once
            && session.is_handed_over(&identity.key).await.map_err(|error| failure(&error))?;
        progress.enter(if is_busy { Stage::Once } else { Stage::Open }).await?;
    }
    claim(session, identity, true).await?;
    let table = if params.once { Some(once::prepare(session).await?) } else { None };
    if let Some(table) = &table {
        if let Some(note) = once::find(session, table, &params.params).await? {
            log_line("an earlier attempt already committed; skipping the statements");
            return note.outputs(params);
        }
        progress.assume(Stage::Open);
        if !task.abilities.has_locks {
            once::verify(session, table, &params.params).await?;
        } else if let Some(note) = hand_over(session, &task, table, progress).await? {
            return note.outputs(params);
        }
    }
    let (outputs, is_open) = if let Some(job) = &params.copy {
        (session.load(job, params, identity).await?, true)
    } else {
        let (answer, is_open) = run_statements(session, &task, progress).await?;
        (judge(&answer, params)?, is_open)
    };
    if !(task.is_transaction() || params.once || is_open && transaction::wraps_last(&task)) {
        return Ok(outputs);
    }
    if !is_open {
        // The work is permanent already, so there is nothing left to permit.
        if progress.has_autocommitted() {
            progress.assume(Stage::Autocommit);
        }
        session.command(S::BEGIN).await?;
    }
    if let Some(table) = &table {
        once::keep(session, table, &params.params, &outputs).await?;
    }
    if is_open {
        permit_commit(session, &task, &outputs, progress).await?;
    }
    session.command("COMMIT").await?;
    Ok(outputs)
}

/// Checks everything that could fail the task, and gets the cluster's permission to commit.
async fn permit_commit<S: Session>(
    session: &mut S,
    task: &Task<'_>,
    outputs: &Outputs,
    progress: &Progress,
) -> Result<(), Failure> {
    let writes = task.params.once
        || task.params.copy.is_some()
        || task.effects().any(|(_, effect)| matches!(effect, Effect::Write | Effect::Indirect));
    let pending = session.pending(writes).await.map_err(|error| failure(&error))?;
    let Pending::Changes(receipt) = pending else { return Ok(()) };
    progress.check_result(outputs).await?;
    if task.params.once {
        return progress.enter(Stage::Once).await;
    }
    let has_receipt = receipt.is_some();
    if !has_receipt {
        // Without a quorum, a checkpoint can be committed long after this process has died. That
        // of a commit would then leave a needless doubt.
        progress.confirm().await?;
    }
    progress.enter(Stage::Commit { receipt, outputs: outputs.clone(), is_restored: false }).await?;
    if !has_receipt && let Err(error) = session.ping().await {
        progress.assume(Stage::Open);
        return Err(failure(&error));
    }
    Ok(())
}

/// Runs the statements, and starts a new transaction whenever one of them ends the task's. Returns
/// the task's result, and whether a transaction is open.
async fn run_statements<S: Session>(
    session: &mut S,
    task: &Task<'_>,
    progress: &Progress,
) -> Result<(StatementResult, bool), Failure> {
    let (mut total, mut is_open, mut deleted) = (StatementResult::default(), false, 0);
    for (at, (statement, effect)) in task.effects().enumerate() {
        progress.check_stop()?;
        if task.is_transaction() && !is_open && effect.needs_transaction(task.dialect) {
            session.command(S::BEGIN).await?;
            is_open = true;
        }
        // The other databases accept `BEGIN` inside a transaction.
        let is_nested = effect == Effect::Begin && is_open && task.dialect == Dialect::Sqlite;
        if is_nested && statement.is_bare_control() || task.is_deferred(at) {
            total = combine(task.params, at, total, StatementResult::default());
            continue;
        }
        let began = Instant::now();
        let is_wrapped = at + 1 == task.statements.len() && transaction::wraps_last(task);
        let answer =
            if is_wrapped && let Some(answer) = run_wrapped(session, task, statement).await? {
                is_open = true;
                answer
            } else {
                if transaction::commits_by_itself(task, at, is_open) {
                    progress.enter(Stage::Autocommit).await?;
                }
                run_statement(session, task, (statement, effect), is_open).await?
            };
        if transaction::may_catch_cancel(statement, effect, task.dialect) {
            progress.check_call()?;
        }
        if !is_inspected(task, at) {
            session.log_warnings().await;
        }
        progress.assume(Stage::Open);
        if effect == Effect::Read && task.dialect.is_mysql() {
            // A cancelled `SELECT SLEEP(...)` returns a row instead of an error.
            progress.check_stop()?;
        }
        let (rows, changed) = (answer.count(), answer.affected);
        let (shown, ms) = (shown(statement), began.elapsed().as_millis());
        log_line(format_args!("{shown}: {rows} rows returned, {changed} affected in {ms} ms"));
        deleted += if preview::deletes(statement) { changed } else { 0 };
        total = combine(task.params, at, total, answer);
        let has_ended =
            matches!(effect, Effect::Commit | Effect::Rollback | Effect::ImplicitCommit)
                && !transaction::is_chained(statement);
        is_open = effect == Effect::Begin || is_open && !has_ended;
    }
    let is_summed = task.params.result_from.is_none() && preview::replaces_rows(&task.statements);
    let has_outputs = task.params.response.outputs.is_some();
    preview::of_query(&total, if is_summed { deleted } else { 0 }, has_outputs);
    Ok((total, is_open))
}

/// Adds the answer to the statement at a position to the task's result.
fn combine(
    params: &Params,
    at: usize,
    total: StatementResult,
    mut answer: StatementResult,
) -> StatementResult {
    if Some(answer.rows.len()) == params.max_rows {
        answer.dropped = 0;
    }
    match params.result_from {
        None => StatementResult { affected: total.affected + answer.affected, ..answer },
        Some(number) if number == at + 1 => answer,
        Some(_) => total,
    }
}

/// Returns whether later SQL may read a statement's row count, which a request for MySQL's warnings
/// would overwrite.
fn is_inspected(task: &Task<'_>, at: usize) -> bool {
    let later = &task.statements[at + 1..];
    let reads_count = |next: &Statement| {
        next.has(&["row_count", "diagnostics"])
            || Effect::of(next, task.dialect) == Effect::Indirect
                && transaction::changes_rows(&task.statements[at])
    };
    later.first().is_some_and(reads_count) || later.iter().any(|it| it.has(&["found_rows"]))
}

/// Logs the statement that the server has rejected, and the warnings that came with the error.
async fn explained<S: Session>(
    session: &mut S,
    statement: &Statement,
    answer: Result<StatementResult, Failure>,
) -> Result<StatementResult, Failure> {
    if let Err(failure) = &answer
        && !failure.details().is_empty()
    {
        log_line(format_args!("{}: failed", shown(statement)));
        if !failure.is_transient() {
            session.log_warnings().await;
        }
    }
    answer
}

/// Runs a statement in a new transaction. Returns `None` if it works only outside of one.
async fn run_wrapped<S: Session>(
    session: &mut S,
    task: &Task<'_>,
    statement: &Statement,
) -> Result<Option<StatementResult>, Failure> {
    if session.controls_transaction(statement).await {
        return Ok(None);
    }
    session.command(S::BEGIN).await?;
    match offsets::run(session, task, statement, true).await {
        Err(refusal) if session.has_refused_transaction() => {
            session.command("ROLLBACK").await?;
            log_line(format_args!(
                "{}; running the statement without a transaction, as with `transaction: false`",
                refusal.message()
            ));
            Ok(None)
        }
        answer => explained(session, statement, answer).await.map(Some),
    }
}

/// Runs one statement, and warns if MySQL commits it although the task relies on a rollback.
async fn run_statement<S: Session>(
    session: &mut S,
    task: &Task<'_>,
    (statement, effect): (&Statement, Effect),
    is_open: bool,
) -> Result<StatementResult, Failure> {
    let guard = task.guard().filter(|_| task.is_transaction() && task.dialect.is_mysql());
    // A commit inside a procedure removes the savepoint.
    let is_watched = guard.is_some() && effect == Effect::Indirect;
    if is_watched {
        session.command("SAVEPOINT quorate_guard").await?;
    }
    let answer = offsets::run(session, task, statement, is_open).await;
    let answer = explained(session, statement, answer).await?;
    if is_watched {
        // The next command would clear them.
        session.log_warnings().await;
    }
    let has_committed = effect == Effect::ImplicitCommit
        || is_watched && session.command("RELEASE SAVEPOINT quorate_guard").await.is_err();
    if let Some(guard) = guard.filter(|_| has_committed) {
        log_line(format_args!(
            "warning: `{}` ended the transaction, so `{guard}` covers only the statements after it",
            shown(statement)
        ));
    }
    Ok(answer)
}

/// Lets the server run and commit all statements on its own, if it can.
async fn hand_over<S: Session>(
    session: &mut S,
    task: &Task<'_>,
    table: &str,
    progress: &Progress,
) -> Result<Option<CompletionRecord>, Failure> {
    let (began, values) = (Instant::now(), &task.values);
    let Some(outputs) = task.foreseen_outputs() else { return Ok(None) };
    // The statements may create an artifact, which can then be checked only after they have run.
    if progress.check_result(&outputs).await.is_err() {
        return Ok(None);
    }
    let Some(message) = session.prepare_hand_over(&task.statements, values, table).await? else {
        return Ok(None);
    };
    progress.enter(Stage::Once).await?;
    session.command(&message).await?;
    session.log_warnings().await;
    let note = once::find(session, table, values).await?;
    let note = note.ok_or_else(|| Failure::permanent("no row for this task in quorate_once"))?;
    let (first, ms) = (shown(&task.statements[0]), began.elapsed().as_millis());
    log_line(format_args!("committed by the database server in {ms} ms: {first}"));
    Ok(Some(note))
}

/// Ensures that no other session of the task is still active, by terminating it. With `waits`, work
/// that the server runs on its own may finish first.
pub(super) async fn claim<S: Session>(
    session: &mut S,
    identity: &AttemptIdentity,
    waits: bool,
) -> Result<(), Failure> {
    let (mut ended, mut is_told) = (0, false);
    while !session.claims(&identity.key).await.map_err(|error| failure(&error))? {
        if waits && session.is_handed_over(&identity.key).await.map_err(|error| failure(&error))? {
            if !std::mem::replace(&mut is_told, true) {
                log_line(
                    "the database is still running an earlier attempt; waiting for it to finish",
                );
            }
            tokio::time::sleep(WAIT_EVERY).await;
            continue;
        }
        if ended == CLAIMS_MAX {
            return Err(Failure::transient(
                "the task's previous database session has not ended yet",
            ));
        }
        if ended == 0 {
            log_line("terminating the task's previous database session");
        }
        session
            .end_claimant(&identity.key, Reach::Session)
            .await
            .map_err(|error| failure(&error))?;
        ended += 1;
        tokio::time::sleep(CLAIM_EVERY).await;
    }
    Ok(())
}
