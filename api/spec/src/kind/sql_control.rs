//! Recognizes the statements that only begin or end a transaction.
//!
//! The worker may replace these with a driver call. Any other text must reach the server.

use super::statement::Statement;

/// The words after `BEGIN` that show a transaction and not a block.
pub(super) const AFTER_BEGIN: [&str; 10] = [
    "",
    "tran",
    "transaction",
    "work",
    "distributed",
    "deferred",
    "immediate",
    "exclusive",
    "isolation",
    "read",
];

/// The first words of statements that cannot continue another statement's `BEGIN` or `COMMIT`.
pub(super) const VERBS: [&str; 22] = [
    "select", "insert", "update", "delete", "merge", "create", "alter", "drop", "grant", "revoke",
    "truncate", "begin", "declare", "call", "exec", "execute", "commit", "rollback", "if", "while",
    "set", "print",
];

const OPTIONS: [&str; 8] =
    ["work", "distributed", "deferred", "immediate", "exclusive", "and", "no", "chain"];

impl Statement {
    /// Returns whether this begins, commits or rolls back a transaction, and does nothing else.
    pub fn is_bare_control(&self) -> bool {
        let words = self.words.iter().skip(1).map(|(_, word)| word.as_str());
        let rest: Vec<&str> = words.filter(|word| !OPTIONS.contains(word)).take(3).collect();
        // A transaction may have a name.
        match (self.word(0), &rest[..]) {
            ("begin" | "commit" | "end" | "rollback" | "abort", [] | ["tran" | "transaction"])
            | ("start", ["transaction"]) => true,
            ("begin" | "commit" | "rollback", ["tran" | "transaction", name]) => {
                !VERBS.contains(name)
            }
            _ => false,
        }
    }

    /// Like [`Self::is_bare_control`], but not for a word that may belong to a block.
    pub(super) fn is_whole_control(&self) -> bool {
        let is_control = match self.word(0) {
            "begin" => self.words.len() > 1,
            verb => ["start", "commit", "rollback"].contains(&verb),
        };
        is_control && self.is_bare_control()
    }
}
