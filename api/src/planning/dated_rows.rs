//! Checks that each reader of a copy with `dated_by` says which rows it reads.

use quorate_model::plan::{declares_rows, interval_reader};
use quorate_model::workflow::{Definition, ExpectedResult};
use quorate_model::{Name, ReusedTasks};

/// Names a load whose changed rows `reader` could miss. `find` returns a workflow.
pub(super) fn problem<'a>(
    (name, reader): (&Name, &Definition),
    find: impl Fn(&Name) -> Option<&'a Definition>,
) -> Option<String> {
    let waits = reader.tasks.iter().filter(|it| !it.disabled).filter_map(|it| it.action.wait());
    let waits = waits.flat_map(|it| it.dependencies());
    let waits = Vec::from_iter(waits.filter(|it| it.wanted != ExpectedResult::Failed));
    // A trigger on a whole workflow may only pass on the news.
    let triggers = reader.triggers.iter().filter(|it| it.task.is_some());
    let triggers =
        triggers.filter_map(|it| Some((it.source.upstreams().first()?, it.task.as_ref())));
    let mut all = waits.iter().map(|it| (&it.workflow, it.task.as_ref())).chain(triggers);
    let (workflow, load) = all.find_map(|(workflow, task)| {
        let producer = find(workflow).filter(|_| workflow != name)?;
        let mut loads = producer.tasks.iter().filter(|it| *it.is_dated);
        let load = loads.find(|it| task.is_none_or(|task| *producer.own_id(task) == it.id))?;
        let mut own =
            waits.iter().filter(|it| (&it.workflow, it.task.as_ref()) == (workflow, task));
        (!own.any(|it| declares_rows(&it.window))).then_some((workflow, &load.id))
    })?;
    interval_reader(reader, &ReusedTasks::default(), false).is_none().then(|| {
        format!(
            "{workflow}/{load}, which has `dated_by`, but does not say which rows; set a wait's \
             `logical_time` to their days, such as `yesterday` or `today`, or select them by \
             `data_interval_start`"
        )
    })
}
