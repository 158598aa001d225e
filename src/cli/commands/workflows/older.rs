//! Checks files without `edition` against a cluster that has older workflows or older servers.

use std::collections::BTreeMap;

use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use quorate_client::Client;
use quorate_model::Name;
use quorate_spec::{Code, Parsed, migrate};
use quorate_wire::view::DeployedWorkflow;

use crate::render::output::counted;
use crate::render::stdio::eprint_line;
use crate::session::exit::{Exit, Failure};
use crate::session::project::LocalWorkflow;

/// How many files the server checks at a time.
const CHECKS_MAX: usize = 4;

/// Fails if the server would read one of the files under the rules of edition 1.
pub(crate) async fn check_server(
    client: &Client,
    mut files: impl Iterator<Item = &Parsed>,
) -> anyhow::Result<()> {
    let release = client.version().await?.version;
    if !release.starts_with("0.5.") {
        return Ok(());
    }
    let Some(Parsed { name, .. }) = files.find(|it| !migrate::has_edition(&it.definition)) else {
        return Ok(());
    };
    let message =
        format!("the server runs {release}, and would give {name} the rules of edition 1");
    let hint = format!("upgrade the servers first, or use the CLI of {release}");
    Err(Failure::new(Exit::Conflict, message).hint(hint).into())
}

/// Prints how each file would change the meaning of its older workflow. Returns how many would.
pub(super) async fn print_differences(
    client: &Client,
    workflows: &[LocalWorkflow],
    stored: &BTreeMap<Name, DeployedWorkflow>,
) -> anyhow::Result<usize> {
    let is_older = |it: &&Parsed| stored.get(&it.name).is_some_and(|it| it.has_older_rules);
    let files: Vec<_> = workflows.iter().map(|it| &it.parsed).filter(is_older).collect();
    let checks: Vec<_> =
        files.iter().map(|it| client.validate(it.name.as_str(), &it.definition.source)).collect();
    let results: Vec<_> = stream::iter(checks).buffered(CHECKS_MAX).try_collect().await?;
    let mut count = 0;
    for (file, mut result) in files.iter().zip(results) {
        result.errors.retain(|issue| serde_json::json!(Code::Edition) == issue.code);
        if !result.errors.is_empty() {
            count += 1;
            eprint_line(format_args!(
                "{} was stored under older rules. With this file:",
                file.name
            ));
            result.errors.iter().for_each(|issue| eprint_line(format_args!("  {}", issue.message)));
        }
    }
    Ok(count)
}

/// Fails, before anything is stored, if a file would change the meaning of a workflow unasked.
pub(super) async fn check(
    client: &Client,
    workflows: &[LocalWorkflow],
    stored: &BTreeMap<Name, DeployedWorkflow>,
) -> anyhow::Result<()> {
    check_server(client, workflows.iter().map(|it| &it.parsed)).await?;
    let count = print_differences(client, workflows, stored).await?;
    if count == 0 {
        return Ok(());
    }
    let message = format!("the meaning of {} would change", counted(count, "workflow"));
    let hint =
        "add the keys above, or `edition: 3` to the file or its project file; nothing was stored";
    Err(Failure::new(Exit::Conflict, message).hint(hint).into())
}
