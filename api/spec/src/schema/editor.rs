//! Derives the editor's `tables.js` from the key tables and the task kinds.

use std::collections::{BTreeMap, BTreeSet};

use super::derive::{actions, workflow_tables};
use crate::branch::ARM;
use crate::input::INPUT;
use crate::kind::{KINDS, Kind, Palette};
use crate::section::implied_unit;
use crate::table::{Tag, folded};
use crate::task::TASK;
use crate::workflow::FILE;

/// The palette entries of the actions that have no [`Kind`].
static ACTIONS: &[(&str, Palette)] = &[
    (
        "run",
        Palette {
            label: "Script",
            id: "script",
            value: r#""echo hello""#,
            icon: "M2.5 4l4 4-4 4M8.5 12.5h5",
        },
    ),
    (
        "uses",
        Palette {
            label: "Template",
            id: "template",
            value: r#""dbt""#,
            icon: "M2.5 2.5h11v11h-11zM2.5 6h11M6.5 6v7.5",
        },
    ),
    (
        "noop",
        Palette {
            label: "No-op",
            id: "noop",
            value: "true",
            icon: "M8 3a5 5 0 1 0 0 10A5 5 0 0 0 8 3z",
        },
    ),
    (
        "switch",
        Palette {
            label: "Switch",
            id: "switch",
            value: r#"[{"when": "true", "then": []}, {"else": []}]"#,
            icon: "M8 2v5l-4.5 3v4M8 7l4.5 3v4",
        },
    ),
    (
        "approval",
        Palette {
            label: "Approval",
            id: "approval",
            value: r#""Continue?""#,
            icon: "M2.2 3h11.6v7.8H8.2L5 13.4v-2.6H2.2zM6 7l1.4 1.4L10 5.6",
        },
    ),
    (
        "workflow",
        Palette {
            label: "Sub-workflow",
            id: "workflow",
            value: r#""other-workflow""#,
            icon: "M5.5 2h5v3.5h-5zM1.5 10.5h5V14h-5zM9.5 10.5h5V14h-5zM8 5.5V8M4 10.5V8h8v2.5",
        },
    ),
    (
        "wait",
        Palette {
            label: "Wait",
            id: "wait",
            value: r#""10s""#,
            icon: "M8 2a6 6 0 1 0 0 12A6 6 0 0 0 8 2zM8 4.6V8l2.5 1.6",
        },
    ),
];

const HEADER: &str = "\
// @ts-check
// Generated from the key tables in `api/spec`. Do not edit. To update, run
// UPDATE_GOLDENFILES=1 cargo test -p quorate-spec --lib generated_files
/* oxlint-disable unicorn/no-thenable -- `then` is a key of a workflow file. */
";

pub(super) fn tables() -> String {
    // The editor follows dependencies through these mappings without tracking which one it is in.
    let nested = [&TASK, &ARM, &INPUT].into_iter().flat_map(|table| table.spellings());
    let outer = FILE.spellings().filter(|(_, key)| ["tasks", "defaults"].contains(key));
    let units = TASK.spellings().chain(FILE.spellings());
    let units = units.filter_map(|(alias, _)| Some((alias, implied_unit(alias)?.0)));
    let anywhere = |tag| -> BTreeSet<&str> {
        workflow_tables().into_iter().flat_map(|table| table.tagged(tag)).collect()
    };
    [
        HEADER.to_owned(),
        palette(),
        list("TASK_KEYS", "The keys of a task, in canonical order.", TASK.names()),
        list(
            "SINGLE_TASK_KEYS",
            "The task's keys in a workflow with a top-level `run`.",
            TASK.tagged(Tag::Single),
        ),
        list(
            "CONDITIONS",
            "Keys that hold an expression without `${{ }}`.",
            anywhere(Tag::Condition),
        ),
        list(
            "FREE_FORM",
            "Keys of values in which the user chooses the names.",
            anywhere(Tag::FreeForm),
        ),
        aliases("SPELLINGS", "Aliases, without case, dashes and underscores.", nested.chain(outer)),
        aliases("TOP_SPELLINGS", "The aliases at the top of the file.", FILE.spellings()),
        aliases("UNITS", "The aliases that imply a unit.", units),
    ]
    .join("\n")
}

fn palette() -> String {
    let entry = |action| {
        let own = || ACTIONS.iter().find(|(key, _)| *key == action).map(|(_, entry)| entry);
        let entry = Kind::find(action).map(|kind| &kind.palette).or_else(own);
        let Palette { label, id, value, icon } = entry.expect("each action has a palette entry");
        format!("  {action}: {{ label: {label:?}, id: {id:?}, value: {value}, path: {icon:?} }},\n")
    };
    format!(
        "/** @type {{Record<string, {{ label: string, id: string, value: unknown, \
         path: string }}>}} */\nexport const KINDS = {{\n{}}}\n",
        actions(&TASK).map(entry).collect::<String>()
    )
}

fn list(name: &str, comment: &str, keys: impl IntoIterator<Item = &'static str>) -> String {
    let lines: String = keys.into_iter().map(|key| format!("  {key:?},\n")).collect();
    format!("/** {comment} */\nexport const {name} = [\n{lines}]\n")
}

fn aliases(
    name: &str,
    comment: &str,
    pairs: impl Iterator<Item = (&'static str, &'static str)>,
) -> String {
    let mut all = BTreeMap::new();
    for (alias, meaning) in pairs {
        let earlier = all.insert(folded(alias), meaning);
        assert!(earlier.is_none_or(|earlier| earlier == meaning), "`{alias}` has two meanings");
    }
    let lines: String = all.iter().map(|(alias, to)| format!("  [{alias:?}, {to:?}],\n")).collect();
    format!("/** {comment} */\nexport const {name} = new Map([\n{lines}])\n")
}

#[test]
fn every_kind_starts_valid_as_a_task_a_hook_and_with_for_each() {
    for kind in KINDS {
        let action = format!("{}: {}", kind.key.name, kind.palette.value);
        let file = format!(
            "tasks: [{{id: a, {action}}}, {{id: b, for_each: [x], {action}}}]\n\
             hooks: {{finally: {{{action}}}}}"
        );
        let tasks = crate::parse(&file, Some("new")).unwrap().definition.tasks;
        let kinds = Vec::from_iter(tasks.iter().map(|task| task.action.kind()));
        assert_eq!(kinds, [kind.key.name; 3]);
    }
}
