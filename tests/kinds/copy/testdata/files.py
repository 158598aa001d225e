"""Write and compare files with pyarrow, pandas and openpyxl. The arguments name a function."""
# mypy: disable-error-code="import-not-found, import-untyped"

import gzip
import sys
from datetime import UTC, date, datetime, time
from decimal import Decimal
from pathlib import Path

import openpyxl
import pandas
import pyarrow as arrow
from pyarrow import parquet


def types():
    local = datetime.fromisoformat("1969-12-31 23:59:59.999999")
    columns = {
        "small": (arrow.int8(), -128),
        "large": (arrow.int64(), -(2**63)),
        "wide": (arrow.uint64(), 2**64 - 1),
        "ratio": (arrow.float64(), 0.1 + 0.2),
        "price": (arrow.decimal128(26, 6), Decimal("-12345678901234567890.123456")),
        "flag": (arrow.bool_(), True),
        "note": (arrow.string(), "007 \t\\N\n订单😀 "),
        "raw": (arrow.binary(), b"\x00\xff"),
        "day": (arrow.date32(), date(9999, 12, 31)),
        "clock": (arrow.time64("us"), time(23, 59, 59, 1)),
        "local": (arrow.timestamp("us"), local),
        "instant": (arrow.timestamp("us", "Asia/Shanghai"), datetime(2026, 3, 1, 2, 0, 0, 1, UTC)),
        "nanos": (arrow.timestamp("ns"), 1_772_323_200_000_000_001),
    }
    arrays = {name: arrow.array([value, None], kind) for name, (kind, value) in columns.items()}
    parquet.write_table(arrow.table({"id": [1, 2]} | arrays), "types.parquet", compression="zstd")


def wide():
    columns = {f"in_{unit}": arrow.array([-3_601], arrow.duration(unit)) for unit in ["s", "ms", "ns"]}
    columns["money"] = arrow.array([Decimal("9.50")], arrow.decimal128(18, 2))
    columns["late"] = [datetime(2050, 1, 1, tzinfo=UTC)]
    columns["long"] = arrow.array([2**64 - 1], arrow.uint64())
    parquet.write_table(arrow.table(columns), "wide.parquet")


def differences(one, other):
    one, other = (parquet.read_table(path).to_pydict() for path in (one, other))
    print(*(name for name, values in one.items() if other.get(name) != values))


def scale(path):
    print(parquet.read_schema(path)[0].type.scale)


def padded():
    book = openpyxl.Workbook()
    book.active.append(["zip", "n"])
    book.active.append([501, 501])
    for cell in book.active[2]:
        cell.number_format = "00000"
    book.save("padded.xlsx")


def defaults():
    days = [date(2026, 3, 1), date(2026, 3, 2)]
    columns = {"id": [1, 2], "name": ["007", None], "amount": [1.5, None], "day": days}
    frame = pandas.DataFrame(columns | {"is_new": [True, False]}, index=[7, 3])
    frame.to_csv("pandas.csv")
    frame.to_csv("pandas.csv.gz")
    frame.to_parquet("pandas.parquet")
    frame.set_axis(pandas.RangeIndex(1, 3, name="id")).drop(columns="id").to_parquet("index.parquet")
    frame.to_parquet("lake", partition_cols=["day"])
    Path("lake/_temporary").mkdir()
    Path("lake/_SUCCESS").touch()
    frame.to_parquet("lake/_temporary/0.parquet")
    frame.to_json("pandas.jsonl", orient="records", lines=True, date_format="iso")
    frame.to_excel("pandas.xlsx")
    book = openpyxl.load_workbook("pandas.xlsx")
    book.active["D2"].number_format = 'G/通用格式"元"'
    book.save("chinese.xlsx")


def doubtful():
    parquet.write_table(arrow.table({"id": [[1, 2]]}), "nested.parquet")
    pandas.DataFrame({"id": pandas.period_range("2026-01", "2026-02")}).to_parquet("period.parquet")
    Path("cut.csv.gz").write_bytes(gzip.compress(b"id\n" + b"1\n" * 9)[:-8])
    book = openpyxl.Workbook()
    for name, value in [("formula", "=1+1"), ("error", "#DIV/0!")]:
        sheet = book.create_sheet(name)
        sheet.append(["id"])
        sheet.append([value])
    book.save("sheets.xlsx")


globals()[sys.argv[1]](*sys.argv[2:])
