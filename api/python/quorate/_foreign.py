"""Stores the values of pandas, Polars, Arrow, NumPy and pydantic, without pickle.

A library is imported only for a value that comes from it. Tables are Arrow IPC files, and arrays
are `.npy` files.
"""

from __future__ import annotations

import importlib
from collections.abc import Callable
from typing import Any

from ._base import Refused, loads
from ._types import library_class

PANDAS_TABLES = (
    "pandas.DataFrame",
    "pandas.Series",
    "pandas.Index",
    "pandas.Array",
    "pandas.Categorical",
)

Encode = Callable[[Any], tuple[Any, Any]]


def encode(value: Any, name: str, files: Any, inner: Encode) -> tuple[Any, Any]:
    """Return the exact and the plain form of a value of the class `name`."""
    if name in ("pandas.Timestamp", "pandas.NaTType", "pandas.Timedelta"):
        zone = getattr(value, "tzinfo", None)
        key = getattr(zone, "key", None) or getattr(zone, "zone", None)
        text = value.isoformat()
        return {"library": [name, text, key]}, None if text == "NaT" else text
    if name == "pandas.NAType":
        return {"library": [name, "", None]}, None
    if name == "pandas.Period":
        return {"library": [name, str(value), [value.ordinal, value.freqstr]]}, str(value)
    if name == "pandas.Interval":
        ends = inner([value.left, value.right])[0]
        return {"library": [name, value.closed, ends]}, str(value)
    if name == "numpy.ndarray" and (value.dtype == object or files and files.is_in_table):
        return _encode_inline(value, inner)
    if files is None:
        raise Refused(f"a {name} cannot be a constant; make it in a @task, and return it")
    try:
        if name in PANDAS_TABLES:
            from ._frames import Writer

            writer = Writer(files, lambda part: inner(part)[0])
            before, files.is_in_table = files.is_in_table, True
            layout = writer.value(value, name)
            files.is_in_table = before
            return {"library": [name, "its table", layout]}, writer.shown
        path, shown = files.reserve("array.npy" if name == "numpy.ndarray" else "table.arrow")
        _write(value, name, files.locate(path))
    except ImportError:
        raise Refused(f"a {name} needs the package pyarrow to travel between tasks") from None
    except (ValueError, TypeError, NotImplementedError, OverflowError) as error:
        raise Refused(f"cannot store the {name}: {error}; convert it with astype") from None
    return {"library": [name, path, None]}, shown


def _encode_inline(array: Any, inner: Encode) -> tuple[Any, Any]:
    if array.dtype.names:
        raise Refused("a table cannot have a structured array in a cell; convert it to a dict")
    items = list(array.flat) if array.dtype == object else array.tobytes()
    exact, plain = inner(items)
    return {"library": ["numpy.ndarray", "", [array.dtype.str, list(array.shape), exact]]}, plain


def _decode_inline(numpy: Any, dtype: str, shape: list[int], items: Any) -> Any:
    if type(items) is bytes:
        return numpy.frombuffer(items, dtype).reshape(shape).copy()
    return numpy.fromiter(items, object, len(items)).reshape(shape)


def _write(value: Any, name: str, path: str) -> None:
    library = importlib.import_module(name.split(".")[0])
    if name == "numpy.ndarray":
        library.save(path, value, allow_pickle=False)
    elif name.startswith("polars."):
        (value.to_frame() if name == "polars.Series" else value).write_ipc(path)
    else:
        table = library.table({"values": value}) if name.endswith("Array") else value
        # A file can have only one dictionary for each column.
        options = library.ipc.IpcWriteOptions(unify_dictionaries=True)
        with library.ipc.new_file(path, table.schema, options=options) as file:
            file.write(table)


def write_parquet(value: Any, path: str) -> None:
    """Write a table for a copy. The levels of a pandas index that have names become columns."""
    try:
        if hasattr(value, "write_parquet"):
            value.write_parquet(path)
        elif hasattr(value, "to_parquet"):
            value.to_parquet(path, index=any(value.index.names) or None)
        else:
            table = importlib.import_module("pyarrow").table(value)
            importlib.import_module("pyarrow.parquet").write_table(table, path)
    except (ImportError, ValueError, TypeError, NotImplementedError) as error:
        raise Refused(
            "a copy needs a table of pandas, Polars or Arrow with one type in each column; "
            f"convert any other column with astype(str): {error}"
        ) from None


def decode(name: str, text: str, extra: Any, folder: str) -> Any:
    package, cls = name.split(".")
    if library_class(package, cls) is None:
        raise Refused(f"this release cannot read a {name}")
    try:
        if name in PANDAS_TABLES:
            from ._frames import read

            return read(extra, name, folder)
        return _read(importlib.import_module(package), name, text, extra, f"{folder}/{text}")
    except ImportError as error:
        raise Refused(f"this task takes a {name}, so it needs the package {error.name}") from None
    except FileNotFoundError:
        raise Refused(f"{text} is missing from the inputs; rerun its task") from None


def _read(library: Any, name: str, text: str, extra: Any, path: str) -> Any:
    if name == "pandas.NAType":
        return library.NA
    if name == "pandas.Timedelta":
        return library.Timedelta(text)
    if name in ("pandas.Timestamp", "pandas.NaTType"):
        return library.Timestamp(text).tz_convert(extra) if extra else library.Timestamp(text)
    if name == "pandas.Period":
        return library.Period(ordinal=extra[0], freq=extra[1])
    if name == "pandas.Interval":
        return library.Interval(*extra, closed=text)
    if name == "numpy.ndarray":
        return library.load(path, allow_pickle=False) if text else _decode_inline(library, *extra)
    if name.startswith("polars."):
        frame = library.read_ipc(path)
        return frame.to_series() if name == "polars.Series" else frame
    file = library.ipc.open_file(library.memory_map(path))
    if name.endswith("Array"):
        column = file.read_all().column(0)
        return column if name == "pyarrow.ChunkedArray" else column.combine_chunks()
    return file.get_batch(0) if name == "pyarrow.RecordBatch" else file.read_all()


def encode_model(value: Any, name: str, inner: Encode) -> tuple[Any, Any]:
    """Store a pydantic model by its fields, so that no validator runs twice."""
    try:
        exact, plain = inner(dict(value))
        private = inner(value.__pydantic_private__)[0]
    except Refused:
        # pydantic's own types, such as URLs, have only a JSON form.
        try:
            text = value.model_dump_json(by_alias=True, round_trip=True)
            is_kept = type(value).model_validate_json(text) == value
        except ValueError:
            is_kept = False
        if not is_kept:
            raise
        return {"model": [name, text]}, loads(value.model_dump_json().encode())
    fields = list(type(value).model_fields)
    return {"model": [name, fields, exact, sorted(value.model_fields_set), private]}, plain


def decode_model(cls: Any, body: list[Any]) -> Any:
    if len(body) == 2:
        return cls.model_validate_json(body[1])
    _, fields, values, given, private = body
    if set(fields) != set(getattr(cls, "model_fields", [""])):
        raise Refused(f"{cls.__name__} has changed since this result was stored; rerun its task")
    extra = {key: values.pop(key) for key in list(values) if key not in fields}
    model = cls.__new__(cls)
    state = {
        "__dict__": values,
        "__pydantic_fields_set__": set(given),
        "__pydantic_extra__": extra if cls.model_config.get("extra") == "allow" else None,
        "__pydantic_private__": private,
    }
    model.__setstate__(state)
    return model
