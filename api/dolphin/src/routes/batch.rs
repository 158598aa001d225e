//! Repeats a route for each item of a list. As in DolphinScheduler, a failure stops no other item.

use futures_util::future::BoxFuture;
use serde_json::Value;

use super::{control, definitions, instances, start};
use crate::api::parse;
use crate::call::{Answer, Call, success};
use crate::failure::Failure;
use crate::workflow::items;

const ITEMS_MAX: usize = 1_000;

/// Gives each number of the parameter `list` to the handler, as the parameter `item`.
async fn each(
    call: &Call,
    (list, item): (&str, &str),
    handler: fn(&Call) -> BoxFuture<'_, Answer>,
) -> Answer {
    let numbers = call.numbers(list)?;
    if !(1..=ITEMS_MAX).contains(&numbers.len()) {
        return Err(call.invalid(list, &format!("must have 1 to {ITEMS_MAX} numbers")));
    }
    let (mut ids, mut failed) = (Vec::new(), Vec::<Failure>::new());
    for number in &numbers {
        match handler(&call.with([(item, number.to_string())])).await {
            Ok(answer) => ids.extend_from_slice(items(&parse::<Value>(answer).await?["data"])),
            Err(mut failure) => {
                failure.message = format!("{number}: {}", failure.message);
                failed.push(failure);
            }
        }
    }
    let reasons = failed.iter().map(|one| &*one.message).collect::<Vec<_>>().join("; ");
    let message = format!("{} of {} items failed: {reasons:.4000}", failed.len(), numbers.len());
    let Some(mut first) = failed.into_iter().next() else {
        return Ok(success((!ids.is_empty()).then_some(ids)));
    };
    first.message = message;
    Err(first)
}

pub(super) async fn start(call: &Call) -> Answer {
    let names = ("processDefinitionCodes", "processDefinitionCode");
    each(call, names, |call| Box::pin(start::start(call))).await
}

pub(super) async fn execute(call: &Call) -> Answer {
    let names = ("processInstanceIds", "processInstanceId");
    each(call, names, |call| Box::pin(control::execute(call))).await
}

pub(super) async fn delete_definitions(call: &Call) -> Answer {
    each(call, ("codes", "code"), |call| Box::pin(definitions::delete(call))).await
}

pub(super) async fn delete_instances(call: &Call) -> Answer {
    each(call, ("processInstanceIds", "id"), |call| Box::pin(instances::delete(call))).await
}
