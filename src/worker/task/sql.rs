//! Starts the kinds `sql` and `copy`, whose processes run [`quorate_sql`].

use quorate_model::workflow::WorkKind;
use quorate_runtime::http::Network;
use serde_json::{Value, json};

use super::{Context, Invocation, TaskKind};

/// The kind `sql`.
pub(super) struct Sql;

impl TaskKind for Sql {
    fn name(&self) -> &'static str {
        WorkKind::Sql.name()
    }

    fn prepare(&self, params: &Value, context: &Context<'_>) -> Result<Invocation, String> {
        quorate_sql::check(params)?;
        Ok(Invocation::of_child(self.name(), params, context))
    }
}

/// The kind `copy`.
pub(super) struct CopyRows {
    /// The worker's egress policy for buckets, which replaces any value from the workflow.
    pub(super) allowed: Vec<Network>,
}

impl TaskKind for CopyRows {
    fn name(&self) -> &'static str {
        WorkKind::Copy.name()
    }

    fn prepare(&self, params: &Value, context: &Context<'_>) -> Result<Invocation, String> {
        quorate_sql::copy::check(params)?;
        let mut spec = params.clone();
        for side in ["from", "to"].into_iter().filter(|side| params[side].get("s3").is_some()) {
            spec[side]["allowed"] = json!(self.allowed);
        }
        Ok(Invocation::of_child(self.name(), &spec, context))
    }
}
