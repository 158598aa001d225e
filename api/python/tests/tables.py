"""Ordinary values of pandas, Arrow and NumPy, which tasks must be able to pass to each other."""

# mypy: ignore-errors

import datetime as dt
import decimal
import io
import zoneinfo

import numpy as np
import pandas as pd
import pyarrow as pa


def one(data, dtype=None):
    return pd.DataFrame({"a": pd.Series(data, dtype=dtype)})


def csv(**options):
    return pd.read_csv(io.StringIO("shop,n,x\nLyon,1,\n,2,1.5\n"), **options)


def values():
    at = pd.to_datetime(["2026-01-01T08:00+08:00"])
    nested = pa.table(
        {"order": [{"id": 1, "tags": ["gift"], "n": [1, 2]}], "l": [["a"]], "m": [[1]]}
    )
    return {
        "arrow_backed": csv(dtype_backend="pyarrow"),
        "nullable": csv(dtype_backend="numpy_nullable"),
        "plain": csv(),
        "offset": pd.DataFrame({"at": at}),
        "offset_index": pd.Series([1], index=at),
        "zone": one(at.tz_convert("Europe/Berlin")),
        "zoneinfo": one(at.tz_convert(zoneinfo.ZoneInfo("Europe/Berlin"))),
        "dateutil": one(at.tz_convert("dateutil/Europe/Berlin")),
        "utc": one(at.tz_convert("UTC")),
        "seconds": one(["2026-01-01"], "datetime64[s]"),
        "nested": nested.to_pandas(),
        "nested_arrow": nested.to_pandas(types_mapper=pd.ArrowDtype),
        "dictionary_arrow": pa.table({"a": pa.array(["x"]).dictionary_encode()}).to_pandas(
            types_mapper=pd.ArrowDtype
        ),
        "chunks": pa.concat_tables(
            pa.table({"r": pa.array([it]).dictionary_encode()}) for it in ("eu", "us")
        ),
        "string": one(["a", None], "string[python]"),
        "string_arrow": one(["a", None], "string[pyarrow]"),
        "sparse": one([0, 1], pd.SparseDtype(int, 0)),
        "dummies": pd.get_dummies(pd.Series(["a", "b"]), sparse=True),
        "complex": one([1 + 2j]),
        "half": one([1.5], "float16"),
        "period": one(pd.period_range("2026-01", periods=2, freq="M")),
        "interval": one(pd.interval_range(0, 2)),
        "interval_zoned": one(pd.interval_range(at[0], periods=2)),
        "cut": one(pd.cut([1, 5], [0, 2, 9])),
        "decimal": one([decimal.Decimal("1.50"), None]),
        "decimal_arrow": one([decimal.Decimal("1.50")], pd.ArrowDtype(pa.decimal128(9, 2))),
        "times": one([dt.time(1, 2)]),
        "mixed": one([1, "a", pd.NA, pd.Period("2026-01"), pd.Interval(0, 1)]),
        "ragged": one([np.array([1]), np.array(["a"], dtype=object), None]),
        "matrices": one([np.eye(2), np.eye(2)]),
        "pivot": csv().pivot_table(index="shop", columns="n", values="n", aggfunc="size"),
        "described": csv().describe(include="all"),
        "dtypes": csv().dtypes.astype(str),
        "columns": csv().columns,
        "dates": pd.date_range("2026-01-01", periods=2),
        "unique": csv().shop.dropna().astype(object).unique(),
        "categorical": pd.Categorical(["a", "b"]),
        "arrow_array": pa.array([1, None]),
        "arrow_column": nested["l"],
        "empty": csv().iloc[:0],
    }


def same(found, given):
    if type(found) is not type(given):
        return False
    if isinstance(given, (pa.Table, pa.Array, pa.ChunkedArray)):
        kind = "schema" if isinstance(given, pa.Table) else "type"
        is_typed = getattr(found, kind) == getattr(given, kind)
        return is_typed and found.to_pylist() == given.to_pylist()
    if isinstance(given, pd.DataFrame):
        is_typed = repr(list(found.dtypes)) == repr(list(given.dtypes))
        return is_typed and repr(found.to_dict()) == repr(given.to_dict())
    return found.dtype == given.dtype and repr(found) == repr(given)
