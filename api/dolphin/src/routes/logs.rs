//! The log of a task's latest attempt.

use axum::body::Body;
use axum::http::header;
use axum::response::IntoResponse as _;
use futures_util::StreamExt as _;
use quorate_wire::encoding::percent_encode;
use serde_json::json;

use super::tasks;
use crate::call::{Answer, Call, success};
use crate::failure::{Failure, Result};
use crate::project::Project;

/// A page ends early at this size, and a longer line is cut.
const PAGE_BYTES_MAX: usize = 4 * 1024 * 1024;

/// Returns the heading that clients expect on the first page, and the text.
async fn open(call: &Call) -> Result<(String, Body)> {
    let id = call.required_number("taskInstanceId")?;
    let selector = match call.reference("projectCode")? {
        Some(_) => Project::of(call).await?.selector(),
        None => "namespace=*".to_owned(),
    };
    let (run, task) = tasks::find(call, &selector, id).await?;
    let name = percent_encode(task.id.as_str());
    let path = format!("/v1/runs/{}/tasks/{name}/attempts/latest/log", run.id);
    let heading =
        format!("[LOG-PATH]: {path}, [HOST]:  {}\n", tasks::host(&task).unwrap_or_default());
    if task.attempts.is_empty() {
        return Ok((heading, task.note.map(|note| note + "\n").unwrap_or_default().into()));
    }
    Ok((heading, call.api.open(&path).await?.into_body()))
}

pub(super) async fn download(call: &Call) -> Answer {
    let headers = [
        (header::CONTENT_TYPE, "application/octet-stream"),
        (header::CONTENT_DISPOSITION, "attachment; filename=\"task.log\""),
    ];
    Ok((headers, open(call).await?.1).into_response())
}

pub(super) async fn detail(call: &Call) -> Answer {
    let mut skip: u64 = call.required_number("skipLineNum")?;
    let limit: u64 = call.required_number("limit")?;
    let (heading, body) = open(call).await?;
    let mut message = if skip == 0 { heading } else { String::new() };
    let (mut chunks, mut line, mut count) = (body.into_data_stream(), Vec::new(), 0);
    'log: while let Some(chunk) = chunks.next().await {
        for piece in chunk.map_err(Failure::internal)?.split_inclusive(|&byte| byte == b'\n') {
            if count == limit || message.len() >= PAGE_BYTES_MAX {
                break 'log;
            }
            let ends_line = piece.ends_with(b"\n");
            if skip > 0 {
                skip -= u64::from(ends_line);
                continue;
            }
            line.extend(piece.iter().take(PAGE_BYTES_MAX - line.len()));
            if ends_line {
                push_line(&mut message, &std::mem::take(&mut line));
                count += 1;
            }
        }
    }
    if !line.is_empty() {
        push_line(&mut message, &line);
        count += 1;
    }
    Ok(success(json!({"lineNum": count, "message": message})))
}

fn push_line(message: &mut String, line: &[u8]) {
    message.push_str(String::from_utf8_lossy(line).trim_end_matches(['\r', '\n']));
    message.push_str("\r\n");
}
