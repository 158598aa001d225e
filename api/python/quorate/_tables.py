"""Describes the data frames in a task's result to the worker, which makes their previews.

The worker masks the cells. `src/worker/previews/tables.rs` defines the file and its limits.
"""

from __future__ import annotations

import _thread
import contextlib
import itertools
import json
import os
import sys
from collections.abc import Iterator
from typing import Any

ROWS_MAX = 20
COLUMNS_MAX = 50
RAW_CHARS_MAX = 1000
TABLES_MAX = 12
BYTES_MAX = 8 << 20
# The search for frames covers this many levels, and this many parts of the result.
DEPTH_MAX = 3
PARTS_MAX = 10_000

CLASSES = {
    "pandas": ("DataFrame", "Series"),
    "polars": ("DataFrame", "Series"),
    "pyarrow": ("Table", "RecordBatch"),
}

# The name, the type and the first values of a column.
Column = tuple[Any, Any, list[Any]]


class Previews:
    """The tables of a task's result, or of the calls of a flow."""

    def __init__(self) -> None:
        self.found: dict[str, Any] = {"rows": None, "tables": [], "omitted": 0}
        self.size, self.lock = 0, _thread.allocate_lock()

    def add(self, name: str, value: Any, counts_rows: bool = False) -> None:
        """The work is done, so no error of a library may fail it here."""
        if value is None or sys.modules.keys().isdisjoint(("pandas", "polars", "pyarrow")):
            return
        with contextlib.suppress(Exception), self.lock:
            parts = itertools.islice(_parts(name, value, 0), PARTS_MAX)
            frames = [(path, it, library) for path, it in parts if (library := _library(it))]
            if frames and (counts_rows or not self.found["omitted"]):
                self._write(frames, counts_rows)

    def _write(self, frames: list[Any], counts_rows: bool) -> None:
        tables = self.found["tables"]
        before = len(tables)
        # A panic of Polars, as for a date that Python cannot hold, is no `Exception`.
        panic = getattr(sys.modules.get("polars.exceptions"), "PanicException", Exception)
        for frame in frames[: TABLES_MAX - before]:
            with contextlib.suppress(Exception, panic):
                table = _table(*frame)
                self.size += len(json.dumps(table, ensure_ascii=False).encode(errors="replace"))
                tables += [table] if self.size <= BYTES_MAX else []
        self.found["omitted"] += len(frames) - (len(tables) - before)
        if counts_rows:
            self.found["rows"] = sum(len(frame) for _, frame, _ in frames)
        path = os.path.join(os.path.dirname(os.environ["QUORATE_OUTPUT"]), "tables")
        with open(path, "w", encoding="utf-8", errors="replace") as file:
            json.dump(self.found, file, ensure_ascii=False)


def _parts(name: str, value: Any, depth: int) -> Iterator[tuple[str, Any]]:
    yield name, value
    fields = getattr(type(value), "__dataclass_fields__", None)
    if isinstance(value, tuple):
        fields = getattr(value, "_fields", None)
    inner: Iterator[tuple[str, Any]]
    if depth == DEPTH_MAX:
        return
    if fields:
        inner = ((f"{name}.{field}", getattr(value, field, None)) for field in fields)
    elif isinstance(value, (dict, list, tuple)):
        items = value.items() if isinstance(value, dict) else enumerate(value)
        inner = ((f"{name}[{key!r}]", part) for key, part in items)
    else:
        return
    for path, part in inner:
        yield from _parts(path, part, depth + 1)


def _library(value: Any) -> str | None:
    for library, names in CLASSES.items():
        module = sys.modules.get(library)
        if module and isinstance(value, tuple(getattr(module, name) for name in names)):
            return library
    return None


def _table(name: str, frame: Any, library: str) -> dict[str, Any]:
    head = frame.slice(0, ROWS_MAX) if library == "pyarrow" else frame.head(ROWS_MAX)
    is_series = isinstance(head, getattr(sys.modules[library], "Series", ()))
    head = head.to_frame() if is_series else head
    labels = _index(head.index) if library == "pandas" else []
    columns = [*labels, *itertools.islice(_columns(head, library), COLUMNS_MAX)][:COLUMNS_MAX]
    return {
        "name": _text(name),
        "kind": "table",
        "row_count": len(frame),
        "column_count": len(labels) + len(head.columns),
        "columns": [{"name": _text(it[0]) or "", "type": _text(it[1])} for it in columns],
        "rows": [[_text(it[2][at]) for it in columns] for at in range(len(head))],
    }


def _columns(head: Any, library: str) -> Iterator[Column]:
    if library == "pandas":
        return ((label, it.dtype, _values(it)) for label, it in head.items())
    if library == "polars":
        return ((it.name, it.dtype, _exact(it, it.dtype).to_list()) for it in head.get_columns())
    names = head.schema.names
    return ((names[at], it.type, _exact(it, it.type).to_pylist()) for at, it in enumerate(head.columns))


def _exact(column: Any, kind: Any) -> Any:
    """Python's floats have more digits, so a float32 becomes text in its own library."""
    text = {"Float32": str, "float": "string"}.get(str(kind))
    return column.cast(text) if text else column


def _index(index: Any) -> list[Column]:
    """An unnamed index that counts from 0 only numbers the rows."""
    levels = [index.get_level_values(at) for at in range(index.nlevels)]
    is_plain = len(levels) == 1 and index.name is None and index.dtype.kind in "iu"
    if is_plain and _values(index) == list(range(len(index))):
        return []
    return [(level.name, level.dtype, _values(level)) for level in levels]


def _values(column: Any) -> list[Any]:
    missing = list(column.isna())
    return [None if missing[at] else value for at, value in enumerate(column.array)]


def _text(value: Any) -> str | None:
    return None if value is None else str(value)[:RAW_CHARS_MAX]
