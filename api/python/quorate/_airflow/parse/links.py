"""Writes the links between the DAGs of a folder into their workflows.

The dates that a sensor reads depend on the other DAG's intervals, and the dates that a triggered
DAG reads depend on its caller. So this happens after all files are parsed.
"""

from __future__ import annotations

from collections import defaultdict
from typing import Any

from ..._compiler import emit
from ..dates.offsets import Offsets, of_sensor
from ..dates.runs import interval_of
from ..host.contract import ALIAS_PREFIX
from ..translate.report import Link
from .report import Dag, Draft, Problem

LINKS_MAX = 100

Labels = dict[str, str]


def connect(dags: list[Dag], stored: dict[str, Labels]) -> None:
    """`stored` has the workflows of the namespace, which may come from other folders."""
    drafts = {dag.id: dag.draft for dag in dags if dag.draft}
    labels = stored | {name: draft.keys["labels"] for name, draft in drafts.items()}
    # For each DAG, the entries of each task.
    entries: dict[str, dict[str, list[dict[str, Any]]]] = defaultdict(lambda: defaultdict(list))
    ambiguous = _triggered_with_intervals(drafts)
    for name, draft in drafts.items():
        for link in draft.links:
            other, is_clear = drafts.get(link.dag or ""), link.dag not in ambiguous
            if link.relation == "waits_for":
                offsets = _read_offsets(link, name, labels) if is_clear else None
                entries[name][link.task] += _entries("waits_for", link.dag, link.tasks, offsets)
                continue
            offsets = link.offsets if is_clear and other and other is not draft else None
            started = offsets and (-offsets[1], -offsets[0])
            entries[name][link.task] += _entries("starts", link.dag, [], started)
            if other and offsets:
                callers = _entries("started_by", name, [link.task], link.offsets)
                # The trigger itself may end after the run that it has started.
                if link.tasks:
                    callers += _entries("waits_for", name, link.tasks, link.offsets)
                for task in (it for it in other.keys["tasks"] if not it.get("needs")):
                    entries[str(link.dag)][task["id"]] += callers
    for dag in dags:
        if dag.yaml and dag.draft and (own := entries.get(dag.id)):
            for task in (it for it in dag.draft.keys["tasks"] if it["id"] in own):
                task["links"] = own[task["id"]][:LINKS_MAX]
            dag.yaml, dag.lines = emit.write(dag.draft.comment, dag.draft.keys, dag.line)


def _triggered_with_intervals(drafts: dict[str, Draft]) -> set[str | None]:
    """A triggered run of these DAGs has another date than a scheduled run with the same `ds`."""
    links = (link for draft in drafts.values() for link in draft.links)
    targets = {it.dag for it in links if it.relation == "starts" and it.offsets}
    return {it for it in targets if it and it in drafts and interval_of(drafts[it].keys["labels"])}


def check_triggers(dags: list[Dag]) -> list[Problem]:
    ambiguous = _triggered_with_intervals({dag.id: dag.draft for dag in dags if dag.draft})
    message = (
        "the DAG has data intervals and is also triggered for a date; such a run counts for the "
        "interval that ends at that date, so repairs cannot follow its links"
    )
    advice = "give it `schedule=None`, or a timetable without data intervals"
    return [
        Problem(it.file, it.line, message, advice, "airflow-triggered-interval", it.id)
        for it in dags
        if it.id in ambiguous
    ]


def check_sensors(dags: list[Dag]) -> list[Problem]:
    """Warn about a sensor on a task that a DAG of the folder does not have."""
    drafts = [(dag, dag.draft) for dag in dags if dag.yaml and dag.draft]
    known = {dag.id: {it["id"] for it in draft.keys["tasks"]} for dag, draft in drafts}
    return [
        Problem(
            *(dag.file, dag.line, f"task `{link.task}` waits for `{task}`, which {link.dag} lacks"),
            *("correct `external_task_id`", "airflow-missing-task", dag.id),
        )
        for dag, draft in drafts
        for link in draft.links
        for task in link.tasks
        if link.relation == "waits_for" and task not in known.get(link.dag or "", [task])
    ]


def note_uses(dags: list[Dag]) -> None:
    producers = defaultdict(set)
    for dag in dags:
        for name in dag.outlets:
            producers[name].add(dag.id)
    for dag in dags:
        linked = {it.dag for it in dag.draft.links if it.dag} if dag.draft else set()
        dag.uses = sorted(linked.union(*(producers[it] for it in dag.awaited_assets)))


def check_assets(dags: list[Dag], stored: dict[str, list[str]]) -> list[Problem]:
    """Warn about an asset that a schedule needs, and that no task of the namespace updates."""
    outlets = stored | {dag.id: dag.outlets for dag in dags}
    updated = {name for names in outlets.values() for name in names}
    if any(name.startswith(ALIAS_PREFIX) for name in updated):
        return []
    summary = "no task updates these assets, on which DAGs are scheduled"
    advice = "apply the DAG that updates it; replace an event from outside with a run of such a DAG"
    return [
        Problem(
            dag.file,
            dag.line,
            f"the DAG is scheduled on {name}, which no task updates",
            advice,
            "airflow-asset-event",
            dag.id,
            (summary, name),
        )
        for dag in dags
        for name in dag.awaited_assets
        if dag.yaml and name not in updated
    ]


def check_unknown(dags: list[Dag], stored: dict[str, Labels]) -> list[Problem]:
    """Warn about a sensor on a DAG whose data intervals are not known yet."""
    known = {*stored, *(dag.id for dag in dags)}
    summary = "repairs cannot follow the sensors on DAGs that the namespace lacks"
    advice = "apply those DAGs, and then this folder again"
    return [
        Problem(
            *(dag.file, dag.line, f"{summary}: {link.dag}", advice, "airflow-missing-dag", dag.id),
            listed=(summary, link.dag),
        )
        for dag in dags
        for link in (dag.draft.links if dag.draft else [])
        if link.relation == "waits_for" and link.dag and link.dag not in known
    ]


def _read_offsets(link: Link, own: str, labels: dict[str, Labels]) -> Offsets | None:
    if link.delta is None or link.dag not in labels:
        return None
    return of_sensor(interval_of(labels[own]), interval_of(labels[link.dag]), link.delta)


def _entries(
    relation: str, dag: str | None, tasks: list[str], offsets: Offsets | None
) -> list[dict[str, Any]]:
    entry: dict[str, Any] = {"relation": relation}
    if dag:
        entry["workflow"] = dag
    if not dag or not offsets:
        return [entry]
    entry["seconds"] = list(offsets)
    return [{**entry, "task": it} for it in tasks] if 0 < len(tasks) <= LINKS_MAX // 5 else [entry]
