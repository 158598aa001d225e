"""The number of items that a mapping has, or would have if it had started."""

from __future__ import annotations

import math
from collections.abc import Callable
from typing import Any

from .contract import Formula
from .xcoms import RETURN_VALUE, XComs

_OPERATIONS: dict[str, Callable[[list[Any]], int]] = {
    "product": math.prod,
    "sum": sum,
    "min": min,
    "max": max,
}


def map_length(formula: Formula, xcoms: XComs) -> int | None:
    """Return None if a source has not produced its input."""
    if isinstance(formula, int):
        return formula
    operation, *operands = formula
    if operation in _OPERATIONS:
        lengths = [map_length(one, xcoms) for one in operands]
        return None if None in lengths else _OPERATIONS[operation](lengths)
    run, source = xcoms.runs.own, operands[0]
    task = xcoms.runs.cluster.task(run.id, source) or {}
    if operation == "length":
        return (task.get("outputs") or {}).get("length")
    return len(xcoms.indexes(run, source, RETURN_VALUE)) if task.get("ended_at") else None
