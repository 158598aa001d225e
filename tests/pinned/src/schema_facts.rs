//! Prints the facts of the OpenAPI document or the JSON Schema on standard input.
//! `scripts/compat-fixtures` runs this program.

use std::io::{self, Write as _};

use quorate_pinned::{api_facts, input_facts};
use serde_json::Value;

fn main() -> io::Result<()> {
    let document: Value = serde_json::from_reader(io::stdin().lock())?;
    let collect = if document.get("openapi").is_some() { api_facts } else { input_facts };
    write!(io::stdout(), "{}", collect(&document))
}
