//! Carries rows from the source to the target, in bounded memory.
//!
//! The end of the rows is a message of its own, so a source that breaks cannot pass for a short one.

use std::cell::Cell;

use tokio::sync::mpsc::{Receiver, Sender, channel};

use super::batch::{Batch, Form};
use super::fit::Type;
use super::spool::{Items, Spool};
use super::table::{Column, Table};
use super::zones::{Clock, Zones};
use crate::session::failure;
use quorate_runtime::task::Failure;

/// How many batches the source may be ahead of the target.
const BATCHES_AHEAD: usize = 2;

/// How many characters of a value a message shows.
const SHOWN_CHARS_MAX: usize = 40;

/// A failure, with its place in the source if that is known.
pub(crate) struct Fault {
    pub(crate) row: Option<u64>,
    pub(crate) column: Option<String>,
    pub(crate) failure: Failure,
}

impl From<Failure> for Fault {
    fn from(failure: Failure) -> Self {
        Self { row: None, column: None, failure }
    }
}

impl From<sqlx::Error> for Fault {
    fn from(error: sqlx::Error) -> Self {
        failure(&error).into()
    }
}

/// Returns the same kind of failure with another message.
pub(crate) fn reworded(cause: &Failure, message: String) -> Failure {
    let new = if cause.is_transient() { Failure::transient } else { Failure::permanent };
    new(message).with_details(cause.details().to_vec())
}

pub(crate) fn prefixed(prefix: &str, cause: &Failure) -> Failure {
    reworded(cause, format!("{prefix}: {}", cause.message()))
}

/// Quotes the start of a value for a message.
pub(crate) fn shown(text: &str) -> String {
    match text.char_indices().nth(SHOWN_CHARS_MAX) {
        Some((end, _)) => format!("{:?}...", &text[..end]),
        None => format!("{text:?}"),
    }
}

type Message = Result<Option<Batch>, Fault>;

/// Creates a pipe for the rows of a table. `count` follows the rows that leave it.
pub(crate) fn pipe<'p>(
    Table { columns, zones, .. }: &'p Table,
    count: &'p Cell<u64>,
) -> Result<(Inlet<'p>, Outlet<'p>), Failure> {
    let (sender, receiver) = channel(BATCHES_AHEAD);
    let inlet =
        Inlet { columns, zones, at: 0, batch: Batch::default(), constants: Vec::new(), sender };
    let unproven: Vec<bool> = columns.iter().map(Column::is_unproven).collect();
    let sent = unproven.contains(&true).then(Spool::new).transpose()?;
    Ok((inlet, Outlet { receiver, count, spooled: None, unproven, sent }))
}

/// The source's end, which converts each value for its column.
pub(crate) struct Inlet<'p> {
    pub(crate) columns: &'p [Column],
    zones: &'p Zones,
    /// The position of the next cell in its row.
    at: usize,
    pub(crate) batch: Batch,
    /// The values that end every row.
    pub(super) constants: Vec<Option<String>>,
    sender: Sender<Message>,
}

impl Inlet<'_> {
    pub(crate) fn push(&mut self, form: Form, text: &str) -> Result<(), Fault> {
        self.push_known(form, text, false)
    }

    /// Like [`Self::push`], and skips the checks if the source's type says that the value `fits`.
    pub(super) fn push_known(&mut self, form: Form, text: &str, fits: bool) -> Result<(), Fault> {
        let column = self.columns.get(self.at).ok_or_else(changed)?;
        if form == Form::Null {
            if column.is_key {
                return Err(self.fault(super::upsert::NULL_KEY));
            }
            if column.rejects_null {
                return Err(self.fault("the value is NULL, but the column is NOT NULL"));
            }
            self.batch.push(form, "");
        } else if fits || column.is_same {
            self.batch.push(form, text);
        } else {
            let fitted = column.kind.fit(form, text, self.zones).or_else(|reason| {
                let rounded = column.may_round.then(|| column.kind.round(form, text, self.zones));
                rounded.flatten().ok_or(reason)
            });
            let (form, fitted) = fitted.map_err(|reason| self.misfit(text, &reason))?;
            if self.zones.has_assumed.take() {
                let reason = "needs a time zone, and none is named; set `timezone` in the workflow, \
                              or on a connection";
                return Err(self.misfit(text, reason));
            }
            if column.kind == Type::Choice
                && fitted.trim().parse::<i128>().is_ok()
                && !column.declared.contains(&format!("'{fitted}'"))
            {
                return Err(self.misfit(text, "is not one of the column's values"));
            }
            self.batch.push(form, &fitted);
        }
        self.at += 1;
        Ok(())
    }

    /// Like [`Self::push`]. With a clock, the value is an instant that lacks its offset.
    pub(crate) fn push_local(
        &mut self,
        form: Form,
        text: &str,
        clock: Option<&Clock>,
    ) -> Result<(), Fault> {
        match clock.map(|clock| clock.with_offset(text)) {
            Some(instant) => self.push(form, &instant.map_err(|it| self.misfit(text, &it))?),
            None => self.push(form, text),
        }
    }

    /// Returns a fault at the next cell.
    pub(crate) fn fault(&self, message: &str) -> Fault {
        Fault {
            row: Some(self.batch.number(self.batch.rows)),
            column: self.columns.get(self.at).map(Column::label),
            failure: Failure::permanent(message),
        }
    }

    pub(crate) fn misfit(&self, text: &str, reason: &str) -> Fault {
        self.fault(&format!("{} {reason}", shown(text)))
    }

    pub(crate) async fn end_row(&mut self) -> Result<(), Fault> {
        for value in self.constants.clone() {
            self.push(
                if value.is_some() { Form::Text } else { Form::Null },
                &value.unwrap_or_default(),
            )?;
        }
        if std::mem::take(&mut self.at) != self.columns.len() {
            return Err(changed().into());
        }
        self.batch.rows += 1;
        if self.batch.is_full() {
            self.flush().await;
        }
        Ok(())
    }

    pub(crate) async fn flush(&mut self) {
        // If the target has failed, the source is dropped with it.
        drop(self.sender.send(Ok(Some(self.batch.take()))).await);
    }

    /// Tells the target how the source has ended.
    pub(crate) async fn close(mut self, ended: Result<(), Fault>) {
        if ended.is_ok() && (self.batch.rows > 0 || !self.batch.binary.is_empty()) {
            self.flush().await;
        }
        drop(self.sender.send(ended.map(|()| None)).await);
    }
}

fn changed() -> Failure {
    Failure::transient("the columns of the query changed while it was starting")
}

/// The target's end.
pub(crate) struct Outlet<'p> {
    receiver: Receiver<Message>,
    count: &'p Cell<u64>,
    spooled: Option<Items<Batch>>,
    /// Whether each column needs to be verified.
    unproven: Vec<bool>,
    /// The values of those columns, if there are any.
    pub(super) sent: Option<Spool<Batch>>,
}

impl Outlet<'_> {
    /// Returns the next batch, or `None` after the source has confirmed its last row.
    pub(crate) async fn next(&mut self) -> Message {
        let batch: Option<Batch> = match &mut self.spooled {
            Some(batches) => batches.next().transpose()?,
            None => self.receive().await?,
        };
        if let Some(batch) = &batch {
            self.count.set(batch.before + batch.rows as u64);
        }
        Ok(batch)
    }

    async fn receive(&mut self) -> Message {
        let message = self.receiver.recv().await;
        let batch = message.ok_or_else(|| Failure::transient("the source ended early"))??;
        if let Some((batch, sent)) = batch.as_ref().zip(self.sent.as_mut()) {
            sent.push(&batch.only(&self.unproven))?;
        }
        Ok(batch)
    }

    /// Moves all rows to a temporary file, so that the source can release its locks.
    pub(crate) async fn spool(&mut self, mut watch: impl FnMut(&Batch)) -> Result<(), Fault> {
        let mut spool = Spool::new()?;
        while let Some(batch) = self.next().await? {
            watch(&batch);
            spool.push(&batch)?;
        }
        self.spooled = Some(spool.items()?);
        Ok(())
    }
}
