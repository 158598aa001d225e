"""Stores the value or the exception of a call as text. Nothing is pickled."""

from __future__ import annotations

import base64
import contextlib
import os
import tempfile
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any

from .._runtime import Refused, dumps, is_plain, loads
from .._types import find_class
from .._values import Files, decode, encode

BYTES_MAX = 256 * 1024

# `OSError` keeps these outside of `args` and `__dict__`.
OS_FIELDS = ("errno", "strerror", "filename", "filename2")


class _Inlined(Files):
    """Keeps the files of tables in a temporary folder. A path is only a name."""

    is_replayed = True

    def __init__(self, cleanup: contextlib.ExitStack) -> None:
        super().__init__("files", "")
        self.cleanup, self.root = cleanup, ""

    def locate(self, path: str) -> str:
        self.root = self.root or self.cleanup.enter_context(tempfile.TemporaryDirectory())
        return f"{self.root}/{path}"

    def save(self, path: Any) -> tuple[Any, Any]:
        return encode(path)

    def contents(self) -> Iterator[tuple[str, bytes]]:
        files = [it for it in Path(self.root).rglob("*") if it.is_file()] if self.root else []
        if sum(it.stat().st_size for it in files) > BYTES_MAX:
            raise Refused(f"it is larger than {BYTES_MAX // 1024} KiB")
        return ((str(it.relative_to(self.root)), it.read_bytes()) for it in files)


def store(value: Any, secrets: Sequence[str]) -> str:
    """Raises `Refused` with the reason if the value cannot be recorded."""
    if _exceeds(value, [BYTES_MAX]):
        raise Refused(f"it is larger than {BYTES_MAX // 1024} KiB")
    if is_plain(value):
        return _text({"plain": value}, {}, secrets)
    with contextlib.ExitStack() as cleanup:
        files = _Inlined(cleanup)
        exact = encode(value, files)[0]
        return _text({"exact": exact}, dict(files.contents()), secrets)


def store_error(error: BaseException, secrets: Sequence[str]) -> str:
    cls = type(error)
    fields = dict(vars(error))
    if isinstance(error, OSError):
        fields |= {it: getattr(error, it) for it in OS_FIELDS if getattr(error, it) is not None}
    parts = [f"{cls.__module__}:{cls.__qualname__}", *encode([error.args, fields])[0]]
    if not isinstance(error, Exception) or str(_rebuild(parts)) != str(error):
        raise Refused(f"a {cls.__name__} cannot be rebuilt")
    return _text({"error": parts}, {}, secrets)


def restore(text: str) -> tuple[Any, BaseException | None]:
    """Return the value or the exception."""
    data = loads(text.encode())
    if "error" in data:
        return None, _rebuild(data["error"])
    if "plain" in data:
        return data["plain"], None
    if "files" not in data:
        return decode(data["exact"], ""), None
    with tempfile.TemporaryDirectory() as folder:
        for name, contents in data["files"].items():
            Path(folder, name).parent.mkdir(parents=True, exist_ok=True)
            Path(folder, name).write_bytes(base64.b64decode(contents))
        return decode(data["exact"], folder), None


def _rebuild(parts: list[Any]) -> BaseException:
    """An `__init__` may take other arguments than it passes on, so it is not called."""
    cls = find_class(parts[0])
    error: BaseException = cls.__new__(cls)
    error.args, fields = decode(parts[1:], "")
    for name, value in fields.items():
        object.__setattr__(error, name, value)
    return error


def _exceeds(value: Any, room: list[int], depth: int = 0) -> bool:
    """Find most large values without encoding them."""
    if isinstance(value, (str, bytes)):
        room[0] -= len(value)
    elif isinstance(value, (list, tuple, dict)) and depth < 8:
        parts = value.values() if isinstance(value, dict) else value
        return any(_exceeds(it, room, depth + 1) for it in parts)
    elif type(shape := getattr(value, "shape", None)) is tuple and shape:
        room[0] -= shape[0] * shape[-1] if len(shape) > 1 else shape[0]
    room[0] -= 1
    return room[0] < 0


def _text(data: dict[str, Any], files: dict[str, bytes], secrets: Sequence[str]) -> str:
    text = dumps(data)
    for name in secrets:
        secret = os.environ.get(name, "").strip()
        raw = secret.encode(errors="surrogateescape")
        is_in_text = dumps(secret)[1:-1] in text or raw.hex().encode() in text
        if len(secret) >= 4 and (is_in_text or any(raw in it for it in files.values())):
            raise Refused(f"it contains secret {name}")
    if files:
        text = dumps(data | {"files": {it: base64.b64encode(files[it]).decode() for it in files}})
    if len(text) > BYTES_MAX:
        raise Refused(f"it is larger than {BYTES_MAX // 1024} KiB")
    return text.decode()
