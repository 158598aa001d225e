//! Creates, changes and deletes resources, and updates the definitions that use them.

use axum::body::Bytes;
use quorate_import::live;
use quorate_wire::time::{Time, now};
use serde_json::Value;

use super::resources::{DEPTH_MAX, named, path, record, taken};
use crate::call::{Answer, Call, success};
use crate::center::{Center, Entry};
use crate::failure::{Result, Status};
use crate::project::Project;
use crate::save;
use crate::workflow::Workflow;

pub(super) async fn create_folder(call: &Call) -> Answer {
    create(call, call.required("name")?, None).await
}

pub(super) async fn upload(call: &Call) -> Answer {
    let content = call.file.clone().ok_or_else(|| call.invalid("file", "is required"))?;
    create(call, call.required("name")?, Some(content)).await
}

pub(super) async fn create_text(call: &Call) -> Answer {
    let name = format!("{}.{}", call.required("fileName")?.trim(), call.required("suffix")?.trim());
    create(call, &name, Some(text(call))).await
}

fn text(call: &Call) -> Bytes {
    call.text("content").unwrap_or_default().to_owned().into()
}

/// Returns the path of a name in a folder, unless a task could not have a file there.
fn join(call: &Call, folder: &str, name: &str) -> Result<String> {
    let path = if folder.is_empty() { name.to_owned() } else { format!("{folder}/{name}") };
    let is_plain = !name.contains('/') && live::resource_path(&path).as_ref() == Some(&path);
    if !is_plain || path.matches('/').count() >= DEPTH_MAX {
        return Err(call.invalid("name", "must be a plain file name, without `/`, `:` and `..`"));
    }
    Ok(path)
}

async fn create(call: &Call, name: &str, content: Option<Bytes>) -> Answer {
    call.choice("type", &["FILE"])?;
    let (center, folder) = (Center::read(call).await?, path(call, "currentDir")?);
    let (path, description) =
        (join(call, &folder, name)?, call.text("description").unwrap_or_default());
    if center.entries.contains_key(&path) {
        return Err(taken(&path));
    }
    let mut added = Vec::new();
    for (end, _) in path.match_indices('/') {
        match center.entries.get(&path[..end]) {
            Some(file) if file.size.is_some() => return Err(taken(&file.path)),
            Some(_) => {}
            None => added.push((Entry::new(path[..end].to_owned(), None, ""), None)),
        }
    }
    added
        .push((Entry::new(path, content.as_ref().map(|it| it.len() as u64), description), content));
    center.create_namespace(call).await?;
    commit(call, center, added, &[]).await
}

pub(super) async fn update_content(call: &Call) -> Answer {
    let center = Center::read(call).await?;
    let (entry, content) = (named(call, &center)?.clone(), text(call));
    if entry.size.is_none() {
        return Err(Status::NoSuchResource.because(format!("{} is a folder", entry.path)));
    }
    let entry = Entry { size: Some(content.len() as u64), ..entry };
    commit(call, center, vec![(entry, Some(content))], &[]).await
}

/// Renames a file or a folder, and replaces the content of a file if the request has one.
pub(super) async fn update(call: &Call) -> Answer {
    let center = Center::read(call).await?;
    let old = named(call, &center)?.clone();
    let path = join(call, old.folder(), call.required("name")?)?;
    let is_moved = path != old.path;
    if is_moved && center.entries.contains_key(&path) {
        return Err(taken(&path));
    }
    let is_affected = |it: &&Entry| it.path == old.path || is_moved && it.is_within(&old.path);
    let (mut added, mut removed) = (Vec::new(), Vec::new());
    for entry in center.entries.values().filter(is_affected).rev() {
        let content = match (entry.size, &call.file) {
            (None, _) => None,
            (Some(_), Some(given)) if entry.path == old.path => Some(given.clone()),
            (Some(_), _) => Some(entry.content(call).await?),
        };
        let description = call.text("description").filter(|_| entry.path == old.path);
        let new = Entry {
            path: format!("{path}{}", &entry.path[old.path.len()..]),
            size: content.as_ref().map(|it| it.len() as u64),
            description: description.unwrap_or(&entry.description).to_owned(),
            ..entry.clone()
        };
        added.push((new, content));
        removed.extend(is_moved.then(|| entry.clone()));
    }
    commit(call, center, added, &removed).await
}

pub(super) async fn delete(call: &Call) -> Answer {
    let center = Center::read(call).await?;
    let path = &named(call, &center)?.path;
    let all = center.entries.values().filter(|it| it.is_within(path));
    let removed: Vec<_> = all.rev().cloned().collect();
    commit(call, center, Vec::new(), &removed).await
}

/// Converts every affected definition before the first change. The answer describes the last of
/// `added`.
async fn commit(
    call: &Call,
    mut center: Center,
    added: Vec<(Entry, Option<Bytes>)>,
    removed: &[Entry],
) -> Answer {
    let new: Vec<bool> =
        added.iter().map(|(it, _)| !center.entries.contains_key(&it.path)).collect();
    center.entries.retain(|path, _| removed.iter().all(|it| it.path != *path));
    for (entry, content) in &added {
        center
            .entries
            .insert(entry.path.clone(), Entry { updated: Some(Time(now())), ..entry.clone() });
        center.pending.extend(content.clone().map(|it| (entry.path.clone(), it)));
    }
    let changed: Vec<_> = added.iter().map(|(entry, _)| entry).chain(removed).collect();
    let (projects, mut users) = (Project::all(call).await?, Vec::new());
    for project in projects.iter().filter(|_| changed.iter().any(|it| it.size.is_some())) {
        for workflow in Workflow::all(call, project).await? {
            let uses = |it: &Entry| workflow.posted.as_ref().is_some_and(|own| it.is_used_by(own));
            if !changed.iter().any(|it| uses(it)) {
                continue;
            }
            if added.is_empty() && !call.options.since(2) && workflow.listed.is_online() {
                let why = format!("the online workflow {} uses the resource", workflow.listed.name);
                return Err(Status::ResourceInUse.because(why));
            }
            let converted = save::convert_again(call, project, &workflow, &center).await?;
            users.push((project, workflow, converted));
        }
    }
    for ((entry, content), is_new) in added.iter().zip(new) {
        entry.put(call, content.as_deref(), is_new).await?;
    }
    for (project, workflow, converted) in &users {
        let name = &workflow.view.name;
        save::store(call, project, name, Some(workflow), converted).await.map_err(
            |mut failure| {
                failure.message = format!("{name} still has the earlier file: {}", failure.message);
                failure
            },
        )?;
    }
    for entry in removed {
        entry.delete(call).await?;
    }
    let last = added.last().filter(|_| !call.options.since(2));
    Ok(success(
        last.map_or(Value::Null, |(it, _)| record(call, &center, &center.entries[&it.path])),
    ))
}
