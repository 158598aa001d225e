//! Resolves an argument that refers to a run or to a workflow.

use quorate_client::{Client, Error};
use quorate_model::{Name, RunId};

use crate::render::stdio::eprint_note;
use crate::session::connect;
use crate::session::exit::{Exit, Failure};

/// The subject of `describe`, `pause` or `resume`.
#[derive(Debug)]
pub(super) enum Target<'a> {
    Run(RunId),
    Workflow(&'a str),
}

/// Resolves a run ID, a unique part of one, `@last`, `workflow/NAME` or a bare workflow name.
/// A word that identifies a run means that run, even if a workflow has the same name.
///
/// # Errors
///
/// If nothing matches, or the cluster is unreachable.
pub(super) async fn resolve<'a>(client: &Client, word: &'a str) -> anyhow::Result<Target<'a>> {
    find(client, word, false).await
}

/// Like [`resolve`], but refuses a word that matches both a run and a workflow.
pub(super) async fn resolve_for_change<'a>(
    client: &Client,
    word: &'a str,
) -> anyhow::Result<Target<'a>> {
    find(client, word, true).await
}

async fn find<'a>(client: &Client, word: &'a str, is_strict: bool) -> anyhow::Result<Target<'a>> {
    if let Some(name) = word.strip_prefix("workflow/") {
        return Ok(Target::Workflow(name));
    }
    if word.contains("::") && !word.contains('/') {
        return Ok(Target::Workflow(word));
    }
    if connect::is_run(word) || word.parse::<Name>().is_err() {
        return connect::find_run(client, word).await.map(Target::Run);
    }
    let is_workflow = match client.workflow(word).await {
        Ok(_) => true,
        // A token that is limited to other workflows may still use a part of a run ID.
        Err(error) if matches!(error.status(), Some(403 | 404)) => false,
        Err(error) => return Err(error.into()),
    };
    match client.find_run(word).await {
        Ok(run) if is_workflow && is_strict => {
            let message = format!("{word} is a workflow, and a part of run ID {run}");
            let hint = format!("write workflow/{word}, or the whole run ID");
            Err(Failure::new(Exit::Usage, message).hint(hint).into())
        }
        Ok(run) => {
            if is_workflow {
                eprint_note(format_args!(
                    "{word} is a part of run ID {run}; for the workflow, write workflow/{word}"
                ));
            }
            Ok(Target::Run(run))
        }
        Err(Error::NoSuchRun(_) | Error::Ambiguous { .. }) if is_workflow => {
            Ok(Target::Workflow(word))
        }
        // The word is not a valid part of a run ID.
        Err(error) if error.status() == Some(400) && is_workflow => Ok(Target::Workflow(word)),
        Err(error) if error.status() == Some(400) && !is_hexadecimal(word) => {
            let failure =
                Failure::new(Exit::NotFound, format!("no run or workflow matches {word}"));
            Err(failure.hint("list them with `quorate ls` and `quorate ls workflows`").into())
        }
        Err(error) => Err(error.into()),
    }
}

fn is_hexadecimal(word: &str) -> bool {
    word.bytes().all(|byte| byte.is_ascii_hexdigit() || byte == b'-')
}
