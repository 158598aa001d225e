"""Translates a schedule on assets, and the outlets of tasks. An asset is known by its name."""

from __future__ import annotations

import json
from collections.abc import Iterator
from typing import Any

from ..host.contract import ALIAS_PREFIX
from .report import Keys, Report

# The room in a task's environment for the URIs of the awaited assets.
DESCRIBED_BYTES_MAX = 8 * 1024


def _is(value: object, *names: str) -> bool:
    """From Airflow 3.2, a timetable may hold the serialized form of an asset."""
    own = (it for it in type(value).__mro__ if it.__module__.startswith("airflow."))
    return any(it.__name__.removeprefix("Serialized") in names for it in own)


def _condition_of(dag: Any) -> Any:
    is_on_assets = _is(dag.timetable, "AssetTriggeredTimetable")
    return dag.timetable.asset_condition if is_on_assets else None


def _leaves(part: Any) -> Iterator[Any]:
    if _is(part, "AssetAll", "AssetAny"):
        for one in part.objects:
            yield from _leaves(one)
    elif part is not None:
        yield part


def condition(dag: Any, report: Report) -> object:
    """Return the schedule's `assets`, or None."""

    def convert(part: Any) -> object:
        if _is(part, "AssetAll", "AssetAny") and part.objects:
            return {"all" if _is(part, "AssetAll") else "any": list(map(convert, part.objects))}
        if getattr(part, "watchers", None):
            fix = "let a DAG with a sensor update the asset"
            report.refuse(dag, f"is scheduled on `{part.name}`, which has a watcher", fix)
        elif not _is(part, "Asset", "AssetNameRef"):
            kind = type(part).__name__.removeprefix("Serialized")
            fix = "name each asset, with `Asset(...)` or `Asset.ref(name=...)`"
            report.refuse(dag, f"is scheduled on `{kind}`, which is not supported", fix)
        return str(getattr(part, "name", ""))

    found = _condition_of(dag)
    # An empty list means no schedule.
    return convert(found) if any(True for _ in _leaves(found)) else None


def awaited(dag: Any) -> list[str]:
    parts = _leaves(_condition_of(dag))
    return sorted({it.name for it in parts if _is(it, "Asset", "AssetNameRef")})


def described(dag: Any) -> Keys:
    """Return the URIs of the awaited assets, for events whose producer does not know them."""
    found: Keys = {}
    for part in _leaves(_condition_of(dag)):
        if _is(part, "Asset") and len(json.dumps([found, part.uri])) < DESCRIBED_BYTES_MAX:
            found[part.name] = part.uri
    return found


def outlets(task: Any, report: Report) -> list[str]:
    names = set()
    for outlet in task.outlets or ():
        if _is(outlet, "Asset", "AssetNameRef"):
            names.add(outlet.name)
        elif _is(outlet, "AssetAlias"):
            names.add(ALIAS_PREFIX + outlet.name)
        elif _is(outlet, "AssetUriRef"):
            names.add(outlet.uri)
            predicate = (
                f"updates {outlet.uri} by its URI, which counts only if that is its name too"
            )
            report.warn("airflow-asset-event", task, predicate, "use `Asset.ref(name=...)`")
    return sorted(names)
