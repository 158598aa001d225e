//! `namespace rm`: lists the objects that keep a namespace, and can remove them all.

use std::time::{Duration, Instant};

use anyhow::Context as _;
use quorate_client::{Attribution, Client, Error};
use quorate_model::Namespace;
use quorate_wire::encoding::percent_encode;
use quorate_wire::view::OwnedObject;

use crate::commands::workflows::workflow::check_unused;
use crate::render::output::counted;
use crate::render::stdio::eprint_line;
use crate::session::confirm::confirm;
use crate::session::exit::{Exit, Failure};
use crate::session::options::{Global, user};

/// How many names of one kind are printed.
const NAMES_MAX: usize = 10;

/// How long cancelled runs may take to stop, and how often to look.
const STOP_MAX: Duration = Duration::from_secs(120);
const POLL: Duration = Duration::from_millis(300);

/// Deletes a namespace. With `all`, it first removes the objects in it.
pub(super) async fn remove(
    global: &Global,
    client: &Client,
    name: &Namespace,
    all: bool,
) -> anyhow::Result<()> {
    let objects = match client.namespace_objects(name).await {
        // The request for the deletion gives the reason.
        Ok(_) | Err(_) if name.is_default() => Vec::new(),
        Err(error) if error.status() == Some(404) && !all => Vec::new(),
        objects => objects?,
    };
    if !objects.is_empty() {
        eprint_line(format_args!("namespace {name} has:"));
        objects.chunk_by(|one, next| one.kind == next.kind).map(describe).for_each(eprint_line);
        refuse_obstacles(name, &objects, all)?;
    }
    let workflows = objects.iter().filter(|it| it.kind == "workflow").map(|it| it.name.clone());
    check_unused(client, &workflows.collect::<Vec<_>>(), &[]).await?;
    let with = if objects.is_empty() { "" } else { "these objects, " };
    confirm(global, &format!("delete namespace {name}, {with}its tokens, files and run history?"))?;
    if !objects.is_empty() {
        empty(client, name).await?;
    }
    Ok(client.delete_namespace(name).await?)
}

fn describe(objects: &[OwnedObject]) -> String {
    let name =
        |it: &OwnedObject| format!("{}{}", it.name, if it.shared { " (shared)" } else { "" });
    let mut names: Vec<_> = objects.iter().take(NAMES_MAX).map(name).collect();
    names.extend((objects.len() > NAMES_MAX).then(|| "...".to_owned()));
    let kind = objects.first().map_or("", |first| &first.kind);
    format!("  {}: {}", counted(objects.len(), kind), names.join(", "))
}

fn refuse_obstacles(name: &Namespace, objects: &[OwnedObject], all: bool) -> Result<(), Failure> {
    let shared = objects.iter().filter(|it| it.shared).map(|it| format!("{} {}", it.kind, it.name));
    let shared = shared.collect::<Vec<_>>().join(", ");
    if !all {
        let failure = Failure::new(Exit::Conflict, format!("namespace {name} is not empty"));
        Err(failure.hint("pass --all to cancel its runs and remove these objects too"))
    } else if !shared.is_empty() {
        let failure = Failure::new(Exit::Conflict, format!("other namespaces may need {shared}"));
        Err(failure.hint("first run `quorate namespace unshare`, or replace the credential"))
    } else {
        Ok(())
    }
}

/// Removes the objects. Settings and workers stay until the last run has stopped, for its hooks.
async fn empty(client: &Client, name: &Namespace) -> anyhow::Result<()> {
    let began = Instant::now();
    loop {
        let mut objects = client.namespace_objects(name).await?;
        let last_run = objects.iter().rposition(|object| object.kind == "run");
        objects.truncate(last_run.map_or(usize::MAX, |at| at + 1));
        for object in &objects {
            let removed = remove_object(client, object).await;
            removed.with_context(|| format!("could not remove {} {}", object.kind, object.name))?;
        }
        if last_run.is_none() {
            return Ok(());
        } else if began.elapsed() > STOP_MAX {
            let failure = Failure::new(Exit::Conflict, "some cancelled runs have not stopped yet");
            let hint = format!("see `quorate ls --namespace {name}`, and repeat this command");
            return Err(failure.hint(hint).into());
        }
        tokio::time::sleep(POLL).await;
    }
}

async fn remove_object(client: &Client, object: &OwnedObject) -> anyhow::Result<()> {
    let OwnedObject { kind, name, .. } = object;
    let words = Attribution { by: user(), reason: "the namespace is being deleted".to_owned() };
    let stopped = match kind.as_str() {
        "run" => client.cancel(name.parse()?, &words, None).await.map(drop),
        "backfill" => client.control_backfill(name.parse()?, "cancel", &words).await.map(drop),
        _ => {
            let path = format!("/v1/{kind}s/{}", percent_encode(name));
            return Ok(client.request("DELETE".parse()?, &path, None).await.map(drop)?);
        }
    };
    // It may have ended by itself, or with its parent.
    let is_over = |error: &Error| matches!(error.status(), Some(404 | 409));
    Ok(stopped.or_else(|error| if is_over(&error) { Ok(()) } else { Err(error) })?)
}
