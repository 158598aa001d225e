//! Wire type for Raft log entries.

use quorate_model::{Command, SettingValue};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::channel::Channel;
use crate::cluster::CommittedEntry;
use crate::time::Time;

/// A Raft log entry. Commands are shown in their internal format, which may gain fields and kinds
/// in any release.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct EntryView {
    /// Log index.
    pub index: u64,
    /// Raft term in which the entry was written.
    pub term: u64,
    /// Node ID of the leader that wrote the entry.
    pub leader: u64,
    /// When the entry was proposed, by the leader's clock. Absent for entries without commands,
    /// which mark a new leader or a membership change.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub at: Option<Time>,
    /// The commands. Each is an object whose only key is the command's kind.
    pub commands: Vec<Value>,
}

impl From<CommittedEntry> for EntryView {
    fn from(CommittedEntry { index, term, leader, entry }: CommittedEntry) -> Self {
        let at = entry.as_ref().map(|entry| Time(entry.proposed_at));
        let requests = entry.into_iter().flat_map(|entry| entry.requests);
        let commands = requests.map(|mut request| {
            if let Command::PutSetting(put) = &mut request.command
                && let SettingValue::Channel(channel) = &mut put.value
            {
                Channel::mask(&mut channel.options);
            }
            // A command that JSON cannot represent is shown in its `Debug` format.
            let shown = serde_json::to_value(&request.command);
            shown.unwrap_or_else(|_| Value::String(format!("{:?}", request.command)))
        });
        Self { index: index.0, term, leader, at, commands: commands.collect() }
    }
}
