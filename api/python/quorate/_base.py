"""The lowest layer: errors, plain JSON, and the files that a task shares with its worker.

Every attempt loads this module, so it imports neither `json` nor `typing`.
"""

from __future__ import annotations

import os

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable
    from typing import Any

RESULT = "_result"
# The file in which a copy reads a result.
TABLE = f"{RESULT}/table.parquet"
INPUTS = "_inputs"
VALUE = "value.json"
JOURNAL = "QUORATE_JOURNAL"
DEPTH_MAX = 64
DISK_WAIT_SECONDS = 60

# Importing the workflow file or calling the function may change the directory.
START = os.getcwd()


class Refused(Exception):
    """A value does not have its declared type, or cannot travel between tasks."""


class Mistake(BaseException):
    """An error in the workflow file. An `except Exception` in that file must not hide it."""

    def __init__(self, message: str, help: str | None = None, line: int | None = None) -> None:
        super().__init__(message)
        self.help, self.line = help, line


class _ScannerOptions:
    strict = True
    object_hook = object_pairs_hook = None
    parse_float = parse_constant = float
    parse_int = int


try:
    # The C half of `json`. It is private, hence the fallback.
    _c = __import__("_json")
    _scan = _c.make_scanner(_ScannerOptions)
    _write = _c.make_encoder(None, None, _c.encode_basestring, None, ":", ",", False, False, True)
except (ImportError, AttributeError, TypeError):
    import json

    _scan = json.JSONDecoder().raw_decode
    _write = json.JSONEncoder(ensure_ascii=False, separators=(",", ":")).iterencode


def dumps(value: Any) -> bytes:
    return "".join(_write(value, 0)).encode("utf-8", "surrogatepass")


def loads(text: bytes) -> Any:
    return _scan(text.decode("utf-8", "surrogatepass"), 0)[0]


def is_plain(value: Any, kind: Any = "any", depth: int = 0) -> bool:
    """Whether JSON holds a value exactly, and the value has the type `kind`."""
    cls = type(value)
    if kind[0] == "union":
        return any(is_plain(value, one, depth) for one in kind[1:])
    if cls is list or cls is dict:
        if depth >= DEPTH_MAX or kind != "any" and kind[0] != cls.__name__:
            return False
        if cls is dict:
            if kind != "any" and kind[1] not in ("str", "any") or set(map(type, value)) - {str}:
                return False
            value = value.values()
        inner = kind if kind == "any" else kind[-1]
        return all(is_plain(item, inner, depth + 1) for item in value)
    is_number = cls is int and abs(value) < 2**63 or cls is float and value - value == 0
    return (is_number or cls in (str, bool, type(None))) and kind in ("any", cls.__name__)


def patiently(write: Callable[[], object], undo: Callable[[], object] = tuple) -> None:
    """Wait out a brief disk error, so that it does not fail finished work."""
    for _ in range(DISK_WAIT_SECONDS):
        try:
            write()
            return
        except OSError as error:
            import errno
            import time

            if error.errno not in (errno.ENOSPC, errno.EDQUOT, errno.EROFS, errno.EIO):
                raise
            time.sleep(1)
            undo()
    write()


def append(path: str, data: bytes) -> None:
    rest = memoryview(data)

    def write() -> None:
        nonlocal rest
        with open(path, "ab", buffering=0) as out:
            while rest:
                rest = rest[out.write(rest) :]

    patiently(write)


def refuse_secrets(text: bytes, names: Any) -> None:
    for name in names:
        secret = dumps(os.environ.get(name, "").strip())[1:-1]
        if len(secret) >= 4 and secret in text:
            raise Refused(f"the result contains secret {name}; read it in each task instead")
