//! Resolves a workflow argument, which is a file or the name of a stored workflow.

use quorate_wire::view::WorkflowView;

use super::exit::{Exit, Failure};
use super::options::Global;
use super::{connect, document};

/// Reads `FILE`, `NAME` or `NAME@VERSION`.
///
/// # Errors
///
/// If the file is invalid, or the workflow or version does not exist.
pub(crate) async fn workflow(global: &Global, word: &str) -> anyhow::Result<WorkflowView> {
    if document::is_file(word) {
        return Ok(WorkflowView::draft(&document::read(word)?.parse()?));
    }
    let client = connect::client(global).await?;
    let Some((name, version)) = word.split_once('@') else {
        return Ok(client.workflow(word).await?);
    };
    let wrong = || Failure::new(Exit::Usage, format!("invalid workflow version {version:?}"));
    let hint = "use NAME@NUMBER, such as etl@3";
    let version = version.trim_start_matches('v').parse().map_err(|_| wrong().hint(hint))?;
    Ok(client.workflow_version(name, version).await?)
}
