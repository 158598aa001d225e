"""Stores the values that JSON cannot hold, and the files that paths name.

A value has two forms. The exact form is for Python tasks: lists, strings, numbers, booleans and
null stand for themselves, and anything else is `{TYPE: CONTENTS}`. The plain form is the nearest
ordinary JSON, for outputs. Later releases must read the exact form, because repairs reuse results.
"""

from __future__ import annotations

import os

from ._base import DEPTH_MAX, INPUTS, RESULT, START, Refused, dumps, is_plain
from ._types import (
    COLLECTIONS,
    Results,
    builtin,
    find_class,
    library_class,
    parse,
    scalar_class,
    scalar_name,
)

TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import Any


def encode_result(value: Any, task: str, item: str) -> tuple[Any, Any]:
    """Return both forms. Each list item has its own folder, so a mapped task fetches only that."""

    def one(part: Any, index: object) -> tuple[Any, Any]:
        return encode(part, Files(f"{RESULT}/{index}", os.path.join(INPUTS, task, item)))

    if item or type(value) not in (list, tuple):
        return one(value, item or 0)
    return _collection(type(value), [one(part, index) for index, part in enumerate(value)])


def _collection(cls: type, parts: list[tuple[Any, Any]]) -> tuple[Any, Any]:
    if cls in (set, frozenset):
        parts.sort(key=dumps)
    exact = [part[0] for part in parts]
    return exact if cls is list else {cls.__name__: exact}, [part[1] for part in parts]


def encode(value: Any, files: Files | None = None, depth: int = 0) -> tuple[Any, Any]:
    """Return the exact and the plain form. Without `files`, a path is only a name."""

    def inner(part: Any) -> tuple[Any, Any]:
        return encode(part, files, depth + 1)

    if depth > DEPTH_MAX:
        raise Refused(f"the value contains itself, or nests more than {DEPTH_MAX} levels")
    given, value = value, builtin(value)
    cls, is_replayed = type(value), files is not None and files.is_replayed
    if is_replayed and given is not value:
        exact, plain = inner(value if given.dtype.kind not in "Mm" else int(given.view("int64")))
        return {"numpy": [given.dtype.str, exact]}, plain
    if is_replayed and cls is set:
        # A set that is rebuilt from this list iterates like one that was filled from it.
        items = list(value)
        value.__init__(items)
        return {"set": [inner(part)[0] for part in items]}, None
    if cls is Results:
        exact, plain = _collection(list, [inner(part) for part in value])
        return {"results": exact} if is_replayed else exact, plain
    if cls in COLLECTIONS.values():
        return _collection(cls, [inner(part) for part in value])
    if cls is dict:
        pairs = [(inner(key), inner(part)) for key, part in value.items()]
        plain = {k if type(k) is str else dumps(k).decode(): v for (_, k), (_, v) in pairs}
        return {"dict": [[key[0], part[0]] for key, part in pairs]}, plain
    if is_plain(value):
        return value, value
    name, fields = f"{cls.__module__}:{cls.__qualname__}", field_names(cls)
    if foreign := library_class(cls.__module__, cls.__name__):
        from . import _foreign

        return _foreign.encode(value, foreign, files, inner)
    if is_model(cls) and find_class(name):
        from . import _foreign

        return _foreign.encode_model(value, name, inner)
    if hasattr(cls, "__members__") and find_class(name):
        exact, plain = inner(value.value)
        return {"enum": [name, exact]}, plain
    if fields is not None and find_class(name):
        exact, plain = inner({it: getattr(value, it) for it in fields} | _attributes(value))
        return {"class": [name, fields, exact]}, plain
    if cls is complex:
        return {"complex": str(value)}, str(value)
    kind = scalar_name(value)
    if kind == "Path" and files:
        return files.save(value)
    if kind is None or kind != "Path" and cls is not scalar_class(kind):
        raise Refused(
            f"a value of type {cls.__module__}.{cls.__name__} cannot travel between tasks; "
            "convert it to a built-in type or a dataclass, or write a file and return its Path"
        )
    if kind == "timedelta":
        return {kind: [value.days, value.seconds, value.microseconds]}, value.total_seconds()
    if kind in ("datetime", "time"):
        text = value.isoformat()
        return {kind: [text, getattr(value.tzinfo, "key", None), value.fold]}, text
    text = value.hex() if kind == "bytes" else str(value)
    return {kind: text}, text


def _attributes(value: Any) -> dict[str, Any]:
    """Includes those that `__post_init__` sets, because decoding does not call it again."""
    return getattr(value, "__dict__", {})


def is_model(cls: Any) -> bool:
    return hasattr(cls, "__pydantic_fields_set__")


def field_names(cls: Any) -> list[str] | None:
    """List the fields of a dataclass or a named tuple."""
    if hasattr(cls, "__dataclass_fields__"):
        import dataclasses

        return [field.name for field in dataclasses.fields(cls)]
    return list(cls._fields) if hasattr(cls, "_fields") and tuple in cls.__mro__ else None


def decode(data: Any, folder: str) -> Any:
    """Restore a value from its exact form. `folder` holds the producer's artifacts."""
    if type(data) is list:
        return [decode(part, folder) for part in data]
    if type(data) is not dict:
        return data
    [(kind, body)] = data.items()
    body = decode(body, folder)
    if kind == "dict" or kind in COLLECTIONS:
        return COLLECTIONS.get(kind, dict)(body)
    if kind in ("enum", "class"):
        return _instance(kind, find_class(body[0]), body)
    if kind in ("library", "model"):
        from . import _foreign

        if kind == "model":
            return _foreign.decode_model(find_class(body[0]), body)
        return _foreign.decode(body[0], body[1], body[2], folder)
    if kind == "files":
        path, folders, programs, files = body
        if not all(os.path.exists(f"{folder}/{name}") for name in files):
            raise Refused(f"files of {path} are missing from the inputs; rerun their task")
        # Artifacts keep neither empty folders nor permissions.
        for name in folders:
            os.makedirs(f"{folder}/{name}", exist_ok=True)
        for name in programs:
            os.chmod(f"{folder}/{name}", 0o755)
        return scalar_class("Path")(folder, path)
    if kind == "results":
        return Results(body)
    if kind == "complex":
        return complex(body)
    if kind == "numpy":
        return __import__("numpy").array(body[1], body[0])[()]
    if kind == "named":
        return _place(*body)
    if kind == "timedelta":
        return scalar_class(kind)(*body)
    if kind in ("datetime", "time"):
        moment = parse(body[0], kind).replace(fold=body[2])
        zone = __import__("zoneinfo").ZoneInfo(body[1]) if body[1] else moment.tzinfo
        return moment.replace(tzinfo=zone)
    return bytes.fromhex(body) if kind == "bytes" else parse(body, kind)


def _instance(kind: str, cls: Any, body: Any) -> Any:
    if kind == "enum" and hasattr(cls, "__members__"):
        return cls(body[1])
    fields = field_names(cls)
    if kind == "enum" or fields is None or set(fields) != set(body[1]):
        raise Refused(f"{cls.__name__} has changed since this result was stored; rerun its task")
    if hasattr(cls, "_make"):
        return cls._make(body[2][name] for name in fields)
    value = object.__new__(cls)
    for name, part in body[2].items():
        object.__setattr__(value, name, part)
    return value


class Files:
    """Copies the files of a result to `folder`, which later tasks find under `destination`."""

    # Whether the value returns to the same code, which must not notice a difference.
    is_replayed = False

    def __init__(self, folder: str, destination: str) -> None:
        self.folder, self.destination = folder, destination
        # A table may have an array in each cell, which is too many for a file each.
        self.is_in_table = False

    def locate(self, path: str) -> str:
        return f"{START}/{path}"

    def reserve(self, name: str) -> tuple[str, str]:
        """Return an unused path for a file, and that path as later tasks see it."""
        path, number = f"{self.folder}/{name}", 0
        if os.path.exists(self.locate(path)):
            while os.path.exists(self.locate(f"{self.folder}/{number}")):
                number += 1
            path = f"{self.folder}/{number}/{name}"
        os.makedirs(os.path.dirname(self.locate(path)), exist_ok=True)
        return path, os.path.join(self.destination, path)

    def save(self, path: Any) -> tuple[Any, Any]:
        """Copy only the attempt's own files, and let them keep their names."""
        source = os.path.abspath(path)
        attempt = os.path.realpath(os.path.dirname(os.environ["QUORATE_OUTPUT"]))
        real = os.path.join(os.path.realpath(os.path.dirname(source)), os.path.basename(source))
        if os.path.commonpath([real, attempt]) != attempt:
            return {"Path": source}, source
        name = os.path.relpath(real, START)
        if name.split("/")[0] in (".", "..", INPUTS, RESULT):
            return self.copy(source, os.path.basename(source))
        exact, shown = self.copy(source, name)
        return {"named": [exact, name, os.path.isabs(path)]}, shown

    def copy(self, source: str, name: str) -> tuple[Any, Any]:
        path, shown = self.reserve(name)
        names: list[list[str]] = [[], [], []]
        try:
            _copy(source, path, *names)
        except OSError as error:
            raise Refused(f"cannot save the returned path: {error}") from None
        return {"files": [path, *names]}, shown


def _place(copy: Any, name: str, is_absolute: bool) -> Any:
    """Link a received file or folder to the name that it had. If that is taken, use the copy."""
    import shutil

    target = type(copy)(START, name)
    try:
        target.parent.mkdir(parents=True, exist_ok=True)
        if copy.is_dir():
            shutil.copytree(copy, target, copy_function=os.link)
        elif not (target.exists() and target.samefile(copy)):
            os.link(copy, target)
    except OSError:
        return copy
    return target if is_absolute or os.getcwd() != START else type(copy)(name)


def _copy(
    source: str, path: str, folders: list[str], programs: list[str], files: list[str]
) -> None:
    is_utf8 = path.encode(errors="ignore").decode() == path
    if not is_utf8 or "\n" in path or path.endswith("/.quorate-files"):
        raise Refused(f"an artifact cannot have the name {source!r}; rename the file")
    if os.path.isdir(source):
        if f"{START}/{path}".startswith(os.path.join(os.path.realpath(source), "")):
            raise Refused(f"{source} contains the task's own directory; return a subfolder")
        folders.append(path)
        os.mkdir(f"{START}/{path}")
        for name in sorted(os.listdir(source)):
            _copy(f"{source}/{name}", f"{path}/{name}", folders, programs, files)
        return
    if not os.path.isfile(source):
        raise Refused(f"{source} is not a file or a folder; to pass only a name, return a str")
    files.append(path)
    if os.stat(source).st_mode & 0o100:
        programs.append(path)
    with open(source, "rb") as original, open(f"{START}/{path}", "wb") as copy:
        while block := original.read(1 << 20):
            copy.write(block)
