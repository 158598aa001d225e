//! The facts that the leader adds to the parameters of a `sql` task, for workers of format 3.

use serde::{Deserialize, Serialize};

/// The parameter that holds the [`Facts`].
pub const FACTS: &str = "facts";

/// The variable that tells a task the zone of the expressions that it evaluates on its response.
pub const ZONE_VARIABLE: &str = "RUN_TIMEZONE";

/// The variable that is set if those expressions follow the rule of edition 3.
pub const TYPES_VARIABLE: &str = "RUN_CHECKS_TYPES";

/// The variable with the zone of the SQL sessions that name none.
pub const SESSION_ZONE_VARIABLE: &str = "RUN_SESSION_TIMEZONE";

/// The variable that is set if an `http` task must not be retried after a 2xx answer to a write.
pub const SENDS_ONCE_VARIABLE: &str = "RUN_SENDS_ONCE";

/// The variable with the id that replaces the run's own in the idempotency key.
pub const KEY_VARIABLE: &str = "RUN_KEY_ID";

/// The variable with the `artifacts` of a task that has a database session, as JSON.
pub const ARTIFACTS_VARIABLE: &str = "RUN_ARTIFACTS";

/// The facts about a task's workflow and run that its own parameters lack.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Facts {
    /// Whether the attempt is a poll of a sensor.
    pub is_poll: bool,
    /// Whether numbers and booleans keep their types where PostgreSQL would assume text.
    pub keeps_types: bool,
    /// For an item of a `for_each`, its share of the outputs that the loop can collect.
    pub share_bytes: Option<usize>,
    /// Whether a word in double quotes is always a name in SQLite, and never a string, and
    /// `IDENTIFIER(:name)` is one everywhere.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_strict_names: bool,
    /// Whether the task fails if it changes a SQLite file in its workspace.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub refuses_scratch: bool,
}
