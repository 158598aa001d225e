"""Stores a pandas table exactly.

Arrow chooses one type for a column of objects, and makes text of labels. So only columns whose type
it keeps go into Arrow files. All else, and the layout, is in the exact form of `_values`.
"""

from __future__ import annotations

import datetime
import importlib
from collections.abc import Callable
from typing import Any

pandas: Any = importlib.import_module("pandas")
arrow: Any = importlib.import_module("pyarrow")

# Arrow returns the same objects for a column that has one of these types and None.
KEPT = (str, bytes, bool, datetime.date)


class Writer:
    def __init__(self, files: Any, exact: Callable[[Any], Any]) -> None:
        self.files, self.exact = files, exact
        # The file of the table's own columns, as later tasks see it.
        self.shown = ""

    def table(self, value: Any) -> list[Any]:
        is_series = isinstance(value, pandas.Series)
        columns = [value] if is_series else [column for _, column in value.items()]
        data = self.columns(columns)
        labels = self.exact(value.name) if is_series else self.axis(value.columns)
        return [data, labels, self.axis(value.index), self.exact(value.attrs)]

    def axis(self, index: Any) -> list[Any]:
        names = self.exact(list(index.names))
        if isinstance(index, pandas.RangeIndex):
            return ["range", names, [index.start, index.stop, index.step]]
        levels = [index.get_level_values(at) for at in range(index.nlevels)]
        data = self.columns([pandas.Series(level, dtype=level.dtype) for level in levels])
        if isinstance(index, pandas.MultiIndex):
            return ["levels", names, data]
        return ["plain", names, data, getattr(index, "freqstr", None)]

    def columns(self, columns: list[Any]) -> list[Any]:
        path, shown = self.files.reserve("table.arrow")
        self.shown = self.shown or shown
        forms: list[Any] = []
        stored: dict[str, Any] = {}
        # The file must exist before a column reserves another.
        with open(self.files.locate(path), "wb") as file:
            for at, column in enumerate(columns):
                form, kept = self.column(column.reset_index(drop=True))
                forms.append(form)
                stored |= {} if kept is None else {str(at): kept}
            frame = pandas.DataFrame(stored, copy=False)
            table = arrow.Table.from_pandas(frame, preserve_index=False)
            for given, found in zip(frame.dtypes, table.slice(0, 1).to_pandas().dtypes):
                if given != "object" and given != found:
                    raise ValueError(f"a column of the type {given} would become {found}")
            with arrow.ipc.new_file(file, table.schema) as out:
                out.write(table)
        return [path, forms]

    def column(self, column: Any) -> tuple[list[Any], Any]:
        """Return how to restore a column, and its values for Arrow."""
        if isinstance(column.dtype, pandas.CategoricalDtype):
            categories = self.axis(column.cat.categories)
            return ["category", categories, bool(column.cat.ordered)], column.cat.codes
        types = set(map(type, column)) - {type(None)} if column.dtype == "object" else None
        if types is None:
            return ["typed"], column
        if len(types) == 1 and types <= set(KEPT):
            return ["objects"], column
        # These would otherwise each get a file.
        if [it.__name__ for it in types] == ["ndarray"]:
            return ["typed"], column
        return ["exact", [self.exact(it) for it in column]], None


def read(layout: list[Any], is_series: bool, folder: str) -> Any:
    data, labels, index, attrs = layout
    columns, rows = _columns(data, folder), _axis(index, folder)
    if is_series:
        value = columns[0]
        value.name = labels
    else:
        empty = None if columns else pandas.RangeIndex(len(rows))
        value = pandas.DataFrame(dict(enumerate(columns)), index=empty, copy=False)
        value.columns = _axis(labels, folder)
    value.index, value.attrs = rows, attrs
    return value


def _axis(layout: list[Any], folder: str) -> Any:
    form, names, data = layout[:3]
    if form == "range":
        return pandas.RangeIndex(*data, name=names[0])
    levels = [
        pandas.Index(it, dtype=it.dtype, tupleize_cols=False) for it in _columns(data, folder)
    ]
    if form == "levels":
        return pandas.MultiIndex.from_arrays(levels, names=names)
    index = levels[0].set_names(names)
    # A period has its frequency in its type.
    if layout[3] and not isinstance(index, pandas.PeriodIndex):
        try:
            index.freq = layout[3]
        except ValueError:
            return index
    return index


def _columns(layout: list[Any], folder: str) -> list[Any]:
    path, forms = layout
    table = arrow.ipc.open_file(arrow.memory_map(f"{folder}/{path}")).read_all()
    frame, columns = table.to_pandas(), []
    for at, (form, *rest) in enumerate(forms):
        if form in ("exact", "objects"):
            values = rest[0] if form == "exact" else table[str(at)].to_pylist()
            columns.append(pandas.Series(values, dtype=object))
        elif form == "category":
            values = pandas.Categorical.from_codes(frame[str(at)], _axis(rest[0], folder), rest[1])
            columns.append(pandas.Series(values))
        else:
            columns.append(frame[str(at)])
    return columns
