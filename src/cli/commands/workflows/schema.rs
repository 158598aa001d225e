//! `schema`: the JSON Schema of the workflow file.

use std::io::Write as _;

use quorate_spec::JSON_SCHEMA;

use crate::render::stdio::stdout;
use crate::session::exit::Exit;

/// Prints the schema that servers also serve at `/v1/schema/workflow.json`.
///
/// # Errors
///
/// Fails if stdout cannot be written.
pub(crate) fn schema() -> anyhow::Result<Exit> {
    let mut out = stdout();
    out.write_all(JSON_SCHEMA.as_bytes())?;
    out.flush()?;
    Ok(Exit::Done)
}
