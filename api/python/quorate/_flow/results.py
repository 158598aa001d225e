"""Stores the value or the exception of a call as text. Nothing is pickled."""

from __future__ import annotations

import binascii
import contextlib
import os
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any

from .._api import Step, StepFailed
from .._base import Refused, dumps, is_plain, loads
from .._types import find_class
from .._values import Files, decode, encode

BYTES_MAX = 256 * 1024

# `OSError` and `SystemExit` keep these outside of `args` and `__dict__`.
SLOTS = {OSError: ("errno", "strerror", "filename", "filename2"), SystemExit: ("code",)}


class Finished(Step):
    """A step of a flow that has not failed."""

    def __init__(self, state: str, outputs: Any) -> None:
        self.state, self.outputs = state, outputs

    def __bool__(self) -> bool:
        raise TypeError("a step is neither true nor false; test its `state` or its `outputs`")

    def file(self, path: str) -> Any:
        raise RuntimeError(f"a flow cannot read {path} of a step; store it, and pass its location")


class Cancelled(Exception):
    """The flow has cancelled an `async` call after so many seconds, as `wait_for` does."""


def _temporary_folder() -> Any:
    """Few results need one, and the import would slow every flow."""
    return __import__("tempfile").TemporaryDirectory()


class _Inlined(Files):
    """Keeps the files of tables in a temporary folder. A path is only a name."""

    is_replayed = True

    def __init__(self, cleanup: contextlib.ExitStack) -> None:
        super().__init__("files", "")
        self.cleanup, self.root = cleanup, ""

    def locate(self, path: str) -> str:
        self.root = self.root or self.cleanup.enter_context(_temporary_folder())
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


def store_error(error: BaseException, secrets: Sequence[str], seconds: float) -> str:
    """`seconds` is how long the call has run."""
    cls = type(error)
    fields = dict(vars(error))
    if cls.__name__ == "CancelledError" and not isinstance(error, Exception):
        return _text({"cancelled": seconds}, {}, secrets)
    slots = [it for base, names in SLOTS.items() if isinstance(error, base) for it in names]
    fields |= {it: getattr(error, it) for it in slots if getattr(error, it) is not None}
    args = [it if _encoded(it) else str(it) for it in error.args]
    parts = [_class_name(cls), encode(tuple(args))[0], *_fields(fields, is_outer=True)]
    if not isinstance(error, Exception) or str(_rebuild(parts)) != str(error):
        raise Refused(f"a {cls.__name__} cannot be rebuilt")
    return _text({"error": parts}, {}, secrets)


def _class_name(cls: type) -> str:
    return f"{cls.__module__}:{cls.__qualname__}"


def _encoded(value: Any) -> list[Any]:
    """Return the exact form of a small value in a list, or else an empty list."""
    with contextlib.suppress(Refused):
        return [] if _exceeds(value, [BYTES_MAX // 4]) else [encode(value)[0]]
    return []


def _fields(fields: dict[str, Any], is_outer: bool) -> list[Any]:
    """Keep the data of an exception, and of its objects, such as a response. Leave out the rest."""
    data = {name: it for name, it in fields.items() if _encoded(it)}
    objects = {
        name: [_class_name(type(it)), *_fields(vars(it), is_outer=False)]
        for name, it in fields.items()
        if is_outer and name not in data and _is_plain_object(it)
    }
    return [encode(data)[0], objects]


def _is_plain_object(value: Any) -> bool:
    """Whether an object can be rebuilt without its `__init__`, and then holds no resource."""
    cls: Any = type(value)
    with contextlib.suppress(Refused):
        is_bare = cls.__new__ is object.__new__ and not hasattr(cls, "__del__")
        return is_bare and hasattr(value, "__dict__") and find_class(_class_name(cls)) is cls
    return False


def restore(text: str) -> tuple[Any, BaseException | None]:
    """Return the value or the exception."""
    data = loads(text.encode())
    if "error" in data:
        return None, _rebuild(data["error"])
    if "cancelled" in data:
        return None, Cancelled(data["cancelled"])
    if found := data.get("step"):
        state = found["state"].replace(" ", "_")
        if found["error"] is not None:
            return None, StepFailed(found["error"], state)
        return Finished(state, {} if found["outputs"] is None else found["outputs"]), None
    if "plain" in data:
        return data["plain"], None
    if "files" not in data:
        return decode(data["exact"], ""), None
    with _temporary_folder() as folder:
        for name, contents in data["files"].items():
            Path(folder, name).parent.mkdir(parents=True, exist_ok=True)
            Path(folder, name).write_bytes(binascii.a2b_base64(contents))
        return decode(data["exact"], folder), None


def _rebuild(parts: list[Any]) -> BaseException:
    """An `__init__` may take other arguments than it passes on, so it is not called."""
    cls = find_class(parts[0])
    error: BaseException = cls.__new__(cls)
    error.args = decode(parts[1], "")
    _fill(error, *parts[2:])
    return error


def _fill(target: Any, data: Any, objects: Any = ()) -> Any:
    fields = decode(data, "")
    for name, (cls, *inner) in dict(objects).items():
        fields[name] = _fill(object.__new__(find_class(cls)), *inner)
    for name, value in fields.items():
        object.__setattr__(target, name, value)
    return target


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
        encoded = {it: binascii.b2a_base64(files[it], newline=False).decode() for it in files}
        text = dumps(data | {"files": encoded})
    if len(text) > BYTES_MAX:
        raise Refused(f"it is larger than {BYTES_MAX // 1024} KiB")
    return text.decode()
