"""Asset events, in the form of Airflow's Task Execution API.

A task's events are a part of its outputs. The cluster copies them to the parameters of the runs
that they start.
"""

from __future__ import annotations

from collections.abc import Iterator
from datetime import datetime, timezone
from itertools import islice
from typing import Any

from .contract import ALIAS_PREFIX, ASSET_EVENTS, ASSET_FACTS, Json
from .instance import Refused, parse_time
from .runs import Runs


def declared(task: Any) -> Json:
    """Describe the assets that a task's DAG file defines for it."""
    found = [it for it in [*task.inlets, *task.outlets] if hasattr(it, "extra")]
    return {it.name: {"uri": it.uri, "group": it.group, "extra": it.extra} for it in found}


def sent(report: Json, known: Json, run_id: str) -> Json:
    """Return the events of a task that has succeeded, by the name of their asset."""
    outlets = report.get("task_outlets") or []
    aliases = {it["name"] for it in outlets if it["type"] == "AssetAlias"}
    events: Json = {
        it.get("name") or it["uri"]: {"uri": it.get("uri")}
        for it in outlets
        if it["type"] != "AssetAlias"
    }
    for event in report.get("outlet_events") or []:
        key, alias = event["dest_asset_key"], event.get("source_alias_name")
        if alias in aliases:
            facts = events.setdefault(key["name"], {"asset_extra": event.get("dest_asset_extra")})
            facts.setdefault("aliases", []).append(alias)
        if key["name"] in events and (alias is None or alias in aliases):
            events[key["name"]].update(uri=key["uri"], extra=event["extra"])
    for name, facts in events.items():
        facts.setdefault("asset_extra", known.get(name, {}).get("extra"))
        facts["run_id"] = run_id
    return {name: {ASSET_FACTS: {k: v for k, v in it.items() if v}} for name, it in events.items()}


def has_data(events: Json) -> bool:
    return any("extra" in it[ASSET_FACTS] for it in events.values())


def _event(name: str, data: Any, source: Json, time: datetime, uri: str | None) -> Json:
    given: Json = data if isinstance(data, dict) else {}
    facts: Json = given.get(ASSET_FACTS, {"extra": given})
    uri = uri or facts.get("uri", name)
    return {
        "asset": {"name": name, "uri": uri, "extra": facts.get("asset_extra", {})},
        "extra": facts.get("extra", {}),
        "source_dag_id": facts.get("dag_id", source.get("workflow")),
        "source_task_id": facts.get("task_id", source.get("task")),
        "source_run_id": facts.get("run_id", source.get("run")),
        "source_map_index": facts.get("map_index", source.get("item", -1)),
        "source_aliases": [{"name": it} for it in facts.get("aliases", [])],
        "timestamp": time.isoformat(),
    }


def consumed(runs: Runs) -> list[Json]:
    """Return the events that have started the task's own run."""
    uris = runs.instance.assets
    if uris is None:
        return []
    return [
        _event(it["asset"], it.get("extra"), it, _time(it["time"]), uris.get(it["asset"]))
        for it in runs.own.view["params"].get(ASSET_EVENTS, {}).get("items", [])
    ]


def _time(millis: int) -> datetime:
    return datetime.fromtimestamp(millis / 1000, timezone.utc)


def history(
    runs: Runs, name: str, uri: str | None, after: datetime | None, newest: int | None
) -> list[Json]:
    """Return the events of an asset in the history, oldest first.

    With `newest`, the search stops when a workflow has given that many.
    """

    def updates(it: Json) -> bool:
        return any(one == name or one.startswith(ALIAS_PREFIX) for one in it.get("outlets", []))

    def of(dag_id: str) -> Iterator[Json]:
        tasks = list(filter(updates, (runs.cluster.workflow(dag_id) or {}).get("tasks", [])))
        for run in runs.executions(dag_id, after):
            for task in tasks:
                for index, view in reversed(runs.executed_instances(run, task["id"])):
                    data = (view.get("outputs") or {}).get(ASSET_EVENTS, {}).get(name)
                    if view["state"] == "succeeded" and (data or name in task["outlets"]):
                        source = {"workflow": dag_id, "task": task["id"], "run": run.run_id}
                        time = parse_time(view["ended_at"])
                        yield _event(name, data, {**source, "item": index}, time, uri)

    producers = [it["name"].rpartition("::")[2] for it in runs.cluster.workflows() if updates(it)]
    events = [event for dag_id in producers for event in islice(of(dag_id), newest)]
    events.sort(key=lambda it: parse_time(it["timestamp"]))
    for number, event in enumerate(events, 1):
        del event["source_aliases"]
        event["asset"]["group"] = "asset"
        event.update(id=number, created_dagruns=[])
    return events


def describe(runs: Runs, known: Json, key: str, wanted: str) -> Json:
    """Find an asset by its `name` or `uri`, in the DAG file or else in its events."""
    own = [{"name": name, **facts} for name, facts in known.items()]
    own += [{"group": "asset", **it["asset"]} for it in consumed(runs)]
    found = next((it for it in own if it[key] == wanted), None)
    if found is None and (events := history(runs, wanted, None, None, 1)):
        found = events[-1]["asset"]
    if found is None:
        raise Refused(
            f"the asset {wanted} is known only by a reference, and has no event yet; write "
            "`Asset(...)` instead, or run the DAG that updates it"
        )
    return dict(found)


class Incomplete:
    """Stands for `triggering_asset_events` if the oldest events did not fit into the run."""

    def __init__(self, dropped: int) -> None:
        self._dropped = dropped

    def _fail(self, *_: object) -> Any:
        raise RuntimeError(
            f"the run has lost its {self._dropped} oldest asset events, because it keeps 192 KiB of "
            "them; read `inlet_events` instead"
        )

    __getitem__ = __iter__ = __len__ = __str__ = _fail
    get = items = keys = values = for_asset = _fail
