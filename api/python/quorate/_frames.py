"""Stores a pandas table exactly.

Arrow chooses one type for a column of objects, changes some other types, and makes text of labels.
So each column has a form that says how to restore its type, and only values that Arrow keeps go into
its files. All else, and the layout, is in the exact form of `_values`.
"""

from __future__ import annotations

import datetime
import importlib
import zoneinfo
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

    def value(self, value: Any, name: str) -> list[Any]:
        if name == "pandas.Index":
            return self.axis(value)
        is_table = name in ("pandas.DataFrame", "pandas.Series")
        return self.table(value if is_table else pandas.Series(value))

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
            typed = {name: it for name, it in stored.items() if isinstance(it, pandas.Series)}
            frame = pandas.DataFrame(typed, copy=False)
            table = arrow.Table.from_pandas(frame, preserve_index=False)
            # pandas must not learn the types of the other columns, because it cannot parse them.
            arrays = [table[name] if name in typed else it for name, it in stored.items()]
            if len(typed) < len(stored):
                table = arrow.table(arrays, list(stored), metadata=table.schema.metadata)
            options = arrow.ipc.IpcWriteOptions(unify_dictionaries=True)
            with arrow.ipc.new_file(file, table.schema, options=options) as out:
                out.write(table)
        return [path, forms]

    def column(self, column: Any) -> tuple[list[Any], Any]:
        """Return how to restore a column, and its values for Arrow."""
        if isinstance(column.dtype, pandas.CategoricalDtype):
            categories = self.axis(column.cat.categories)
            return ["category", categories, bool(column.cat.ordered)], column.cat.codes
        if isinstance(column.dtype, (pandas.Float32Dtype, pandas.Float64Dtype)):
            # pandas would read a NaN back as a missing value.
            return ["masked"], arrow.array(column.array)
        types = set(map(type, column)) - {type(None)} if column.dtype == "object" else None
        if types is None:
            return (["typed"], column) if _is_kept(column) else self.converted(column)
        if len(types) == 1 and types <= set(KEPT):
            return ["objects"], column
        if [it.__name__ for it in types] == ["ndarray"] and _are_lists(column):
            return ["typed"], column
        return ["exact", [self.exact(it) for it in column]], None

    def converted(self, column: Any) -> tuple[list[Any], Any]:
        """Like `column`, for a type that Arrow would change or refuse."""
        dtype = column.dtype
        if isinstance(dtype, pandas.ArrowDtype):
            return ["arrow"], arrow.array(column)
        if isinstance(dtype, pandas.StringDtype):
            form = ["string", dtype.storage, dtype.na_value is pandas.NA]
            return form, arrow.array(column.astype(object), arrow.large_string(), from_pandas=True)
        if isinstance(dtype, pandas.DatetimeTZDtype):
            return ["zoned", *_zone_name(dtype.tz)], column.dt.tz_convert(None)
        if isinstance(dtype, pandas.SparseDtype):
            form, kept = self.column(column.sparse.to_dense())
            return ["sparse", self.exact(dtype.fill_value), form], kept
        if isinstance(dtype, pandas.IntervalDtype):
            ends = [self.axis(it) for it in (column.array.left, column.array.right)]
            return ["interval", dtype.closed, *ends], None
        if pandas.api.types.pandas_dtype(str(dtype)) != dtype:
            raise ValueError(f"pandas cannot restore a column of the type {dtype}")
        return ["cast", str(dtype), [self.exact(it) for it in column]], None


def _is_kept(column: Any) -> bool:
    """Whether a column keeps its type on the way through Arrow."""
    if type(column.dtype).__module__.startswith("numpy") and column.dtype.kind in "biuf":
        return True
    try:
        table = arrow.Table.from_pandas(column.iloc[:1].to_frame("0"), preserve_index=False)
        found = table.to_pandas()["0"].dtype
    except (TypeError, ValueError, NotImplementedError):
        return False
    return bool(type(found) is type(column.dtype) and found == column.dtype)


def _are_lists(column: Any) -> bool:
    """Whether Arrow returns the same arrays for a column of them."""
    arrays = [it for it in column if it is not None]
    if {(it.ndim, it.dtype) for it in arrays} != {(1, arrays[0].dtype)}:
        return False
    if arrays[0].dtype == object:
        return all(type(item) is str for array in arrays for item in array)
    return arrays[0].dtype.kind in "biufMmU"


def _zone_name(zone: Any) -> tuple[str, Any]:
    if isinstance(zone, zoneinfo.ZoneInfo):
        return "key", zone.key
    if (offset := zone.utcoffset(None)) is not None:
        return "offset", offset.total_seconds()
    # These are the attributes of pytz and of dateutil.
    if name := getattr(zone, "zone", None):
        return "name", name
    if file := getattr(zone, "_filename", None):
        return "name", "dateutil/" + file.rpartition("zoneinfo/")[2]
    raise ValueError(f"the time zone {zone!r} has no name")


def _zone(kind: str, name: Any) -> Any:
    if kind == "offset":
        return datetime.timezone(datetime.timedelta(seconds=name))
    return zoneinfo.ZoneInfo(name) if kind == "key" else name


def read(layout: list[Any], name: str, folder: str) -> Any:
    if name == "pandas.Index":
        return _axis(layout, folder)
    data, labels, index, attrs = layout
    columns, rows = _columns(data, folder), _axis(index, folder)
    if name in ("pandas.Array", "pandas.Categorical"):
        return columns[0].array
    if name == "pandas.Series":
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
    own = [str(at) for at, form in enumerate(forms) if form[0] in ("arrow", "string", "masked")]
    frame = table.select([it for it in table.column_names if it not in own]).to_pandas()
    return [_column(form, str(at), table, frame, folder) for at, form in enumerate(forms)]


def _column(form: list[Any], name: str, table: Any, frame: Any, folder: str) -> Any:
    kind, *rest = form
    if kind in ("exact", "objects"):
        return pandas.Series(rest[0] if kind == "exact" else table[name].to_pylist(), dtype=object)
    if kind == "cast":
        return pandas.Series(rest[1], dtype=rest[0])
    if kind == "category":
        categories = _axis(rest[0], folder)
        return pandas.Series(pandas.Categorical.from_codes(frame[name], categories, rest[1]))
    if kind == "arrow":
        return pandas.Series(pandas.arrays.ArrowExtensionArray(table[name]))
    if kind == "masked":
        values, mask = table[name].fill_null(0).to_numpy(), table[name].is_null().to_numpy()
        return pandas.Series(pandas.arrays.FloatingArray(values, mask, copy=True))
    if kind == "string":
        missing = {} if rest[1] else {"na_value": float("nan")}
        return pandas.Series(table[name].to_pylist(), dtype=pandas.StringDtype(rest[0], **missing))
    if kind == "zoned":
        return frame[name].dt.tz_localize("UTC").dt.tz_convert(_zone(*rest))
    if kind == "sparse":
        dense = _column(rest[1], name, table, frame, folder)
        return dense.astype(pandas.SparseDtype(dense.dtype, rest[0]))
    if kind == "interval":
        left, right = (_axis(it, folder) for it in rest[1:])
        return pandas.Series(pandas.arrays.IntervalArray.from_arrays(left, right, rest[0]))
    return frame[name]
