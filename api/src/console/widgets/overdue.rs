//! Says why a date is overdue, and links to the pages that mend it.

use quorate_model::Name;
use quorate_wire::encoding::percent_encode;
use quorate_wire::view::OverdueView;

use crate::console::context::PageContext;
use crate::language::{self, t};

/// Returns the cause without its commands, whose place the links take.
pub(crate) fn cause(overdue: &OverdueView) -> String {
    let text = overdue.cause.as_deref().unwrap_or_default();
    let text = language::reason(text, overdue.cause_code.as_ref());
    match text.split_once([';', '；']) {
        Some((cause, advice)) if advice.contains("`quorate ") => cause.to_owned(),
        Some(_) | None => text,
    }
}

/// Returns the text and the address of each step.
pub(crate) fn links(context: &PageContext, overdue: &OverdueView) -> Vec<(String, String)> {
    let Some(reason) = &overdue.cause_code else { return Vec::new() };
    let argument = |name: &str| reason.args.get(name)?.as_str();
    let workflow = argument("workflow").and_then(|it| Name::parse_full(it).ok());
    let is_shown = |it: &Name| context.may_read(it) && reason.code != "overdue_no_workflow";
    let Some(workflow) = workflow.filter(is_shown) else { return Vec::new() };
    let (kind, object) = match (argument("run"), argument("schedule")) {
        (Some(run), _) => ("runs", run),
        (None, Some(schedule)) => ("schedules", schedule),
        (None, None) => ("workflows", workflow.as_str()),
    };
    let open = (t!("Open {name}", context.name(object)), format!("/{kind}/{object}"));
    let needs_repair = overdue.cause.as_ref().is_some_and(|it| it.contains("`quorate repair "));
    let repair =
        argument("date").filter(|_| needs_repair && context.may_run(&workflow)).map(|date| {
            let query = format!("from={}&downstream=true", percent_encode(date));
            (t!("Repair…"), format!("/workflows/{workflow}/repair?{query}"))
        });
    [open].into_iter().chain(repair).filter(|it| it.1 != context.path).collect()
}
