//! Lists and reads resources. Release 3.1 names one by its id, and later ones by its full name.

use axum::http::{HeaderValue, header};
use quorate_import::live;
use quorate_wire::encoding::percent_encode;
use serde_json::{Value, json};

use crate::call::{Answer, Call, success};
use crate::center::{Center, Entry};
use crate::failure::{Failure, Result, Status};

/// The folder with which full names start from release 3.2 on.
const BASE: &str = "file:/dolphinscheduler/default/resources/";

/// Deeper folders would take the stack.
pub(super) const DEPTH_MAX: usize = 64;

/// Reads a full name. The root is the empty path.
pub(super) fn path(call: &Call, name: &str) -> Result<String> {
    let given = call.text(name).unwrap_or_default();
    let closed = format!("{}/", given.trim_end_matches('/'));
    let is_base = closed.contains("dolphinscheduler/")
        && closed.split_once("/resources/").is_some_and(|(_, rest)| rest.is_empty());
    if closed == "/" || is_base {
        return Ok(String::new());
    }
    let path = live::resource_path(closed.trim_end_matches('/'));
    path.ok_or_else(|| call.invalid(name, "is not a path in the resource center"))
}

/// Returns the entry that the request names.
pub(super) fn named<'c>(call: &Call, center: &'c Center) -> Result<&'c Entry> {
    let found = match (call.reference("id")?, call.text("fileName")) {
        (Some(id), _) => center.entries.values().find(|it| it.id == id),
        (None, Some(_)) => center.entries.get(&path(call, "fileName")?),
        (None, None) => center.entries.get(&path(call, "fullName")?),
    };
    found.ok_or_else(|| Status::NoSuchResource.because("the resource does not exist"))
}

fn full_name(call: &Call, path: &str, is_folder: bool) -> String {
    if !call.options.since(2) {
        return format!("/{path}");
    }
    format!("{BASE}{path}{}", if is_folder && !path.is_empty() { "/" } else { "" })
}

pub(super) fn record(call: &Call, center: &Center, entry: &Entry) -> Value {
    let (is_folder, time) = (entry.size.is_none(), entry.updated.map(|it| call.time(it)));
    let mut record = json!({
        "id": entry.id, "alias": entry.name(), "fileName": entry.name(), "type": "FILE",
        "fullName": full_name(call, &entry.path, is_folder), "directory": is_folder,
        "size": entry.size.unwrap_or(0), "userId": 1, "userName": "default",
        "createTime": time, "updateTime": time,
    });
    if call.options.since(2) {
        record["pfullName"] = full_name(call, entry.folder(), true).into();
    } else {
        record["pid"] =
            center.entries.get(entry.folder()).map_or_else(|| json!(-1), |it| it.id.into());
        record["description"] = entry.description.as_str().into();
    }
    record
}

/// There are only files, so a list of functions is empty.
async fn listed(call: &Call) -> Result<Center> {
    let is_functions = call.choice("type", &["FILE", "ALL", "UDF"])? == "UDF";
    if is_functions { Ok(Center::default()) } else { Center::read(call).await }
}

pub(super) async fn page(call: &Call) -> Answer {
    let center = listed(call).await?;
    let folder = match call.reference("id")? {
        Some(_) => named(call, &center)?.path.clone(),
        None => path(call, "fullName")?,
    };
    let inside = center.entries.values().filter(|it| it.folder() == folder);
    let found = inside.filter(|it| call.finds("searchVal", it.name()));
    call.page_of(&found.map(|it| record(call, &center, it)).collect::<Vec<_>>())
}

pub(super) async fn tree(call: &Call) -> Answer {
    Ok(success(nodes(call, &listed(call).await?, "", &|_| true, DEPTH_MAX)))
}

/// The files that can be the program of a task.
pub(super) async fn programs(call: &Call) -> Answer {
    let ending = if call.text("programType") == Some("PYTHON") { ".py" } else { ".jar" };
    let fits = |it: &Entry| call.options.since(3) || it.path.ends_with(ending);
    Ok(success(nodes(call, &listed(call).await?, "", &fits, DEPTH_MAX)))
}

fn nodes(
    call: &Call,
    center: &Center,
    folder: &str,
    fits: &dyn Fn(&Entry) -> bool,
    depth: usize,
) -> Vec<Value> {
    let below = center.entries.range(folder.to_owned()..).map(|(_, entry)| entry);
    let inside =
        below.take_while(|it| it.path.starts_with(folder)).filter(|it| it.folder() == folder);
    let node = |entry: &Entry| {
        let is_folder = entry.size.is_none();
        let children = is_folder.then(|| nodes(call, center, &entry.path, fits, depth - 1));
        let children = children.unwrap_or_default();
        let known = record(call, center, entry);
        (fits(entry) || !children.is_empty()).then(|| {
            json!({
                "id": entry.id, "pid": known.get("pid").unwrap_or_else(|| &known["pfullName"]),
                "name": entry.name(), "fullName": known["fullName"], "type": "FILE",
                "description": entry.description, "dirctory": is_folder, "children": children,
                "idValue": format!("{}_{}", entry.id, u8::from(is_folder)),
            })
        })
    };
    inside.filter(|_| depth > 0).filter_map(node).collect()
}

pub(super) async fn base(call: &Call) -> Answer {
    call.choice("type", &["FILE", "ALL"])?;
    Ok(success(full_name(call, "", true)))
}

pub(super) async fn get(call: &Call) -> Answer {
    let center = Center::read(call).await?;
    Ok(success(record(call, &center, named(call, &center)?)))
}

pub(super) fn taken(path: &str) -> Failure {
    Status::ResourceExists.because(format!("the resource {path} already exists"))
}

pub(super) async fn verify_name(call: &Call) -> Answer {
    let path = path(call, "fullName")?;
    if listed(call).await?.entries.contains_key(&path) {
        return Err(taken(&path));
    }
    Ok(success(Value::Null))
}

pub(super) async fn view(call: &Call) -> Answer {
    let center = Center::read(call).await?;
    let entry = named(call, &center)?;
    let skipped = call.number("skipLineNum")?.unwrap_or(0);
    // Clients send -1 for all lines.
    let limit = call.number::<i64>("limit")?.and_then(|it| usize::try_from(it).ok());
    let content = entry.content(call).await?;
    let why = format!("{} is not UTF-8 text; download it", entry.path);
    let text = str::from_utf8(&content).map_err(|_| Status::ResourceNotText.because(why))?;
    let lines: Vec<_> = text.lines().skip(skipped).take(limit.unwrap_or(usize::MAX)).collect();
    let alias = if call.options.since(2) {
        full_name(call, &entry.path, false)
    } else {
        entry.name().to_owned()
    };
    Ok(success(json!({"alias": alias, "content": lines.join("\n")})))
}

pub(super) async fn download(call: &Call) -> Answer {
    let center = Center::read(call).await?;
    let entry = named(call, &center)?;
    let name = percent_encode(entry.name());
    let value =
        HeaderValue::try_from(format!("attachment; filename=\"{name}\"; filename*=UTF-8''{name}"));
    let mut response = entry.open(call).await?;
    response.headers_mut().insert(header::CONTENT_DISPOSITION, value.map_err(Failure::internal)?);
    Ok(response)
}
