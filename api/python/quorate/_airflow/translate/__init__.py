"""Translates a parsed Airflow DAG into a workflow, or refuses it.

Each Airflow task becomes one task with the same id. The same DAG always gives the same document.
"""

from __future__ import annotations

import importlib
import json
import re
from collections.abc import Collection
from typing import Any, Callable

from .. import dates
from ..host import contract
from . import assets, attributes, execution, links, mapping, text
from .conditions import Conditions
from .graph import Graph, is_empty
from .params import translate_params
from .report import Keys, Problem, Report, Translation
from .skips import Skips

__all__ = ["Problem", "Translation", "translate"]

TASKS_MAX = 5000
# A workflow has 16 labels, and three say that it is a DAG, how its dates work and where it runs.
TAGS_MAX = 13
DESCRIPTION_CHARS_MAX = 16_000


def translate(
    dag: Any,
    file: str,
    line_of: Callable[[Any], int],
    awaited: Collection[str] = (),
    pools: Collection[str] = (),
) -> Translation:
    """`file` is relative to the DAG folder. `line_of` finds the line of a DAG or a task.

    `awaited` has the hooks for which a plugin has a listener, and `pools` the pools that exist.
    """
    report = Report(line_of)
    if len(dag.task_dict) > TASKS_MAX:
        report.refuse(dag, f"has more than {TASKS_MAX} tasks", "split it, or use mapped tasks")
        return report.finish()
    attributes.check_dag(dag, report)
    release = importlib.import_module("airflow").__version__
    graph = Graph(dag, tuple(int(it) for it in re.findall(r"\d+", release)[:3]))
    on_assets = assets.condition(dag, report)
    document = _workflow(dag, awaited, bool(on_assets), report)
    document["result_from"] = list(map(contract.stored_id, graph.deciders()))
    document["tasks"] = _tasks(graph, execution.past_rule(dag), pools, report)
    # In Airflow, the exit code alone decides the result.
    document.setdefault("defaults", {})["allow_background"] = True
    # At `dagrun_timeout`, Airflow skips every unfinished task.
    if dag.dagrun_timeout and any(map(_outlasts_timeout, document["tasks"])):
        document["teardown_timeout"] = "0s"
    result = report.finish()
    result.outlets = sorted({it for task in document["tasks"] for it in task.get("outlets", ())})
    try:
        plan = dates.plan(dag)
    except dates.Unsupported as error:
        result.refusals.insert(0, Problem(error.message, error.help, line_of(dag)))
        return result
    result.warnings += [
        Problem(message, fix, line_of(dag), "airflow-changed-timetable")
        for message, fix in plan.warnings
    ]
    if not result.refusals:
        document["labels"].update(plan.labels)
        uris = assets.described(dag) if on_assets else None
        document["env"].update(contract.workflow_env(dag, file, dates.summary(dag), uris))
        if on_assets:
            plan.keys.setdefault("schedule", [{}])[0]["assets"] = on_assets
        document.update(plan.keys, tasks=document.pop("tasks"))
        result.documents.append(document)
        result.links = links.find(graph, dag, plan)
    return result


def _workflow(dag: Any, awaited: Collection[str], has_assets: bool, report: Report) -> Keys:
    document: Keys = {"name": dag.dag_id}
    title = dag.dag_display_name if dag.dag_display_name != dag.dag_id else None
    description = "\n\n".join(str(it).strip() for it in (title, dag.description, dag.doc_md) if it)
    if description:
        document["description"] = description.replace("\0", "")[:DESCRIPTION_CHARS_MAX]
    document["labels"] = _labels(dag, report)
    document["params"], document["env"] = translate_params(dag, has_assets, report)
    document["concurrency"] = {"limit": execution.limit(dag, "max_active_runs", report)}
    document["max_active_tasks"] = execution.limit(dag, "max_active_tasks", report)
    document["decide_early"] = True
    # An Airflow task has the time zone of its worker, whatever the zone of the DAG.
    document["share_timezone"] = False
    if dag.dagrun_timeout:
        document["timeout"] = text.duration(dag.dagrun_timeout.total_seconds())
    # The hook also alerts for the tasks that were stopped before they could do so.
    if any(task.on_failure_callback or task.email for task in dag.tasks):
        awaited = {*awaited, "failure"}
    for result in ("start", "success", "failure"):
        if getattr(dag, f"on_{result}_callback", None) or result in awaited:
            document.setdefault("hooks", {})[result] = contract.hook_keys(result)
    return document


def _labels(dag: Any, report: Report) -> dict[str, str]:
    labels: dict[str, str] = {}
    for tag in sorted(map(text.word, dag.tags)):
        name = "tag." + re.sub(r"[^\w.-]+", "-", tag)
        if text.is_name(name) and len(labels) < TAGS_MAX:
            labels[name] = "true"
        else:
            fix = f"use at most {TAGS_MAX} short tags"
            report.warn(
                "airflow-dropped-tag", dag, f"has the tag {tag!r}, which gets no label", fix
            )
    return labels


def _tasks(graph: Graph, past: bool | str, pools: Collection[str], report: Report) -> list[Keys]:
    loops = mapping.find_loops(graph, report)
    conditions = Conditions(graph, loops, report)
    skips = Skips(graph, loops, report)
    priorities = execution.priorities(graph, report)
    tasks = []
    for name, task in graph.tasks.items():
        attributes.check_task(task, report)
        keys: Keys = {"id": name}
        if task.task_display_name != name and text.is_label(task.task_display_name):
            keys["name"] = task.task_display_name
        keys.update(conditions.keys(name))
        if task.depends_on_past and past:
            keys["depends_on_past"] = past
        if outlets := assets.outlets(task, report):
            keys["outlets"] = outlets
        if name in loops:
            keys["for_each"] = mapping.for_each(task, loops[name], report)
            if paired := conditions.paired(name):
                keys["for_each"]["paired_with"] = sorted(paired)
        if is_empty(task) and not skips.item_choosers[name] and not task.depends_on_past:
            keys["noop"] = True
        else:
            keys["priority"] = priorities[name]
            keys.update(execution.retry_keys(task, graph, report))
            keys.update(execution.placement_keys(task, pools, report))
            keys.update(_invocation(task, loops, skips))
        tasks.append(_with_stored_ids(keys))
    return tasks


def _outlasts_timeout(keys: Keys) -> bool:
    return "teardown_of" in keys or keys.get("trigger_rule") in ("one_failed", "all_failed")


def _with_stored_ids(keys: Keys) -> Keys:
    """A task whose id is shortened has the whole id as its name, where `Cluster` finds it."""
    if (stored := contract.stored_id(keys["id"])) != keys["id"]:
        keys.update(name=keys["id"], id=stored)
    lists = [(keys, it) for it in ("needs", "teardown_of", "may_skip")]
    lists += [(it, "tasks") for it in keys.get("requires", ())]
    for owner, key in [*lists, (keys.get("for_each", {}), "paired_with")]:
        if key in owner:
            owner[key] = list(map(contract.stored_id, owner[key]))
    return keys


def _invocation(task: Any, loops: mapping.Loops, skips: Skips) -> Keys:
    name = task.task_id
    is_counted = any(name in loop.sources for loop in loops.values()) if task.outlets else False
    keys = contract.task_keys(task, lambda upstream: loops[upstream].formula, is_counted)
    if skips.targets[name]:
        keys["may_skip"] = skips.targets[name]
    lists = {"DAG_UNSKIPPABLE": skips.missed[name], "DAG_SKIPPED_BY": skips.item_choosers[name]}
    env = keys.pop("env", {})
    env.update({key: text.per_attempt(json.dumps(ids)) for key, ids in lists.items() if ids})
    return {**keys, "env": env} if env else keys
