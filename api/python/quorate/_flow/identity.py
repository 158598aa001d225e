"""Names a call after its function and its arguments, in the same way in every attempt."""

from __future__ import annotations

import contextlib
import copyreg
import enum
import functools
import hashlib
import inspect
import io
import itertools
import json
import os
import sys
import weakref
from collections import deque
from collections.abc import Iterable, Iterator, Mapping, MappingView
from concurrent.futures import Future
from types import AsyncGeneratorType, FunctionType, GeneratorType
from typing import Any

from .._api import Decorated
from .._types import builtin, library_class, scalar_name
from .._values import field_names, is_model

DEPTH_MAX = 16

# How many values of the arguments count. A large table that is passed to each call must not slow
# a flow that never reuses a result.
PARTS_MAX = {True: 1_000_000, False: 200}

# A string counts as the name of a file if it is an argument, or directly in one.
PATH_DEPTH_MAX = 4
PATH_CHARS_MAX = 4096

# The worker masks the secrets in a preview, and only then cuts it.
ARGUMENT_CHARS_MAX = 300
PREVIEW_CHARS_MAX = 120
PREVIEW_ITEMS_MAX = 3


# The digest of the values that each function had captured at its first call.
_captured: weakref.WeakKeyDictionary[Any, tuple[str, list[Any]]] = weakref.WeakKeyDictionary()

# The state in which a `reuse` call has left each file. A restart that skips the call lacks the file.
_written: dict[str, Any] = {}


class Seen:
    """What a digest does not say about the arguments."""

    def __init__(self) -> None:
        # A mark for each object that counts only by its class.
        self.unread: list[Any] = []
        # Whether one has contents that only its user may read.
        self.has_stream = False
        # The state of each path in the attempt's folder.
        self.files: dict[str, Any] = {}

    def note_writes(self) -> None:
        for path, before in self.files.items():
            if (now := _state(path)) != before:
                _written[path] = now


def note_result(value: Any) -> None:
    """A file that a `reuse` call returns is its own work."""
    if isinstance(value, (str, os.PathLike)) and (path := _own_file(os.fsdecode(value))):
        _written[path] = _state(path)


def _own_file(name: str) -> str | None:
    """Return the whole path, if `name` is that of a file in the attempt's folder."""
    if len(name) > PATH_CHARS_MAX or not _attempt_folder() or _state(name) is None:
        return None
    whole = os.path.abspath(name)
    return whole if whole.startswith(_attempt_folder()) else None


class Shared:
    """Reads each argument that the items of a map share only once."""

    def __init__(self, values: Iterable[Any]) -> None:
        self.texts: dict[int, tuple[str, Seen] | None] = {
            id(it): None for it in values if not scalar_name(it) or isinstance(it, (str, bytes))
        }

    def text(self, value: Any, reader: _Reader, depth: int) -> str:
        if not (found := self.texts[id(value)]):
            own = _Reader(reader.is_thorough)
            text = own.text(value, depth)
            found = self.texts[id(value)] = _hash(text) if len(text) > 1000 else text, own.seen
        reader.seen.unread += found[1].unread
        reader.seen.has_stream |= found[1].has_stream
        reader.seen.files |= found[1].files
        return found[0]


def digest(
    name: str,
    function: Any,
    args: Any,
    kwargs: Mapping[str, Any],
    is_reused: bool,
    shared: Shared | None = None,
) -> tuple[str, Seen]:
    origin, unread = _origin(inspect.unwrap(function)) if is_reused else ("", [])
    reader = _Reader(is_reused, shared)
    given = [getattr(function, "__self__", None), args]
    text = reader.text([name, origin, given, dict(sorted(kwargs.items()))], 0)
    reader.seen.unread += unread
    return _hash(text), reader.seen


def _hash(text: str) -> str:
    return hashlib.sha256(text.encode(errors="surrogatepass")).hexdigest()[:24]


def _origin(function: Any) -> tuple[str, list[Any]]:
    """Tell apart the functions that one factory has made."""
    if not isinstance(function, FunctionType) or "<locals>" not in function.__qualname__:
        return "", []
    if function not in _captured:
        reader = _Reader(True)
        _captured[function] = _hash(reader.text(function, 0)), reader.seen.unread
    return _captured[function]


def _cells(function: FunctionType) -> Iterator[Any]:
    for cell in function.__closure__ or ():
        with contextlib.suppress(ValueError):
            yield cell.cell_contents


class _Mark:
    """Equal for the same object. It keeps no file or connection open."""

    def __init__(self, value: Any) -> None:
        self.address = id(value)
        self.reference: Any = None
        with contextlib.suppress(TypeError):
            self.reference = weakref.ref(value)

    def __eq__(self, other: object) -> bool:
        is_same = isinstance(other, _Mark) and other.reference is self.reference
        return is_same and getattr(other, "address", None) == self.address

    def __hash__(self) -> int:
        return self.address


def preview(args: Any, kwargs: Mapping[str, Any]) -> str:
    """Show the first arguments. A shortened secret would escape the masks, so no text is cut."""
    parts = itertools.chain(
        map(_short, args), (f"{key}={_short(it)}" for key, it in kwargs.items())
    )
    shown = ""
    for part in parts:
        if len(shown) > PREVIEW_CHARS_MAX:
            return shown + ", ..."
        shown += f", {part}" if shown else part
    return shown


def _short(value: Any, depth: int = 0) -> str:
    if type(value) in (list, tuple, dict) and depth < 2:
        first = itertools.islice(value, PREVIEW_ITEMS_MAX)
        is_dict, more = type(value) is dict, ["..."] * (len(value) > PREVIEW_ITEMS_MAX)
        parts = [
            _short(it, depth + 1) + (f": {_short(value[it], depth + 1)}" if is_dict else "")
            for it in first
        ]
        return ("{%s}" if is_dict else "[%s]") % ", ".join(parts + more)
    kind = "None" if value is None else scalar_name(value)
    is_huge = kind == "int" and value.bit_length() > 128
    if kind in (None, "bytes") or is_huge or len(text := str(value)) > ARGUMENT_CHARS_MAX:
        return f"<{type(value).__name__}>"
    return json.dumps(text, ensure_ascii=False) if kind == "str" else text


class _Resource(Exception):
    """An object is or holds something that lives outside the process."""


class _Reader:
    """Data counts by its contents. A resource, such as a client, counts by its class."""

    def __init__(self, is_thorough: bool, shared: Shared | None = None) -> None:
        self.shared = shared
        self.is_thorough, self.left = is_thorough, PARTS_MAX[is_thorough]
        self.open: set[int] = set()
        self.seen, self.open_libraries = Seen(), 0

    def text(self, value: Any, depth: int) -> str:
        self.left -= 1
        cls = type(value)
        if value is None or cls in (bool, float):
            return repr(value)
        if cls is int:
            return hex(value)
        if self.shared and id(value) in self.shared.texts:
            return self.shared.text(value, self, depth)
        if cls is str:
            is_file = self.is_thorough and 1 < depth <= PATH_DEPTH_MAX and _own_file(value)
            return self.path(value) if is_file else ascii(_portable(value))
        if isinstance(value, Future):
            return f"future {getattr(value, 'key', '')}"
        if isinstance(value, enum.Enum):
            return f"{cls.__qualname__}.{value.name}"
        if (plain := builtin(value)) is not value:
            return self.text(plain, depth)
        if (kind := scalar_name(value)) == "Path":
            return kind + self.path(value)
        if kind:
            return kind + ascii(value if kind == "bytes" else _portable(str(value)))
        if depth >= DEPTH_MAX or id(value) in self.open:
            return cls.__qualname__
        self.open.add(id(value))
        try:
            parts = list(self.parts(value, depth + 1))
        finally:
            self.open.remove(id(value))
        return f"{cls.__qualname__}({','.join(parts)})"

    def each(self, values: Any, depth: int) -> Iterator[str]:
        for value in values:
            if self.left <= 0:
                return
            yield self.text(value, depth)

    def parts(self, value: Any, depth: int) -> Iterator[str]:
        cls = type(value)
        if isinstance(value, (list, tuple, deque, MappingView)):
            yield from self.each(value, depth)
        elif isinstance(value, dict):
            yield from self.each((it for pair in value.copy().items() for it in pair), depth)
        elif isinstance(value, (set, frozenset)):
            yield from sorted(self.each(value, depth)) if len(value) < self.left else ()
        elif cls in (range, complex, bytearray):
            yield repr(value)
        elif name := library_class(cls.__module__, cls.__name__):
            yield _contents(value, name) if self.is_thorough else ""
        elif isinstance(value, Decorated):
            yield value.__name__
        elif callable(value) and hasattr(value, "__qualname__"):
            yield value.__qualname__
            if cls is FunctionType and self.is_thorough and "<locals>" in value.__qualname__:
                yield from self.each(
                    [value.__defaults__, value.__kwdefaults__, *_cells(value)], depth
                )
        elif isinstance(value, os.PathLike):
            yield self.path(value)
        elif (fields := field_names(cls)) is not None:
            yield from self.each((getattr(value, it, None) for it in fields), depth)
        elif is_model(cls) or _is_own(cls.__module__) or cls.__name__ == "SimpleNamespace":
            slots = [getattr(value, it, None) for it in getattr(cls, "__slots__", ())]
            yield from self.each([getattr(value, "__dict__", None), slots], depth)
        elif self.is_thorough:
            yield from self.foreign(value, depth)

    def path(self, value: Any) -> str:
        """This attempt has made the files in its folder, so an equal name proves nothing."""
        name = os.fsdecode(value)
        whole, folder = os.path.abspath(name), _attempt_folder()
        if not (self.is_thorough and folder and whole.startswith(folder)):
            return ascii(_portable(name))
        state = self.seen.files[whole] = _state(whole)
        is_input = state is not None and state != _written.get(whole)
        return ascii(_portable(name)) + (_file_digest(whole, state) if is_input else "")

    def foreign(self, value: Any, depth: int) -> list[str]:
        """Read an object of a library."""
        self.open_libraries += 1
        try:
            return self.state(value, depth)
        except Exception:
            if self.open_libraries > 1:
                raise
            self.seen.unread.append(_Mark(value))
            return []
        finally:
            self.open_libraries -= 1

    def state(self, value: Any, depth: int) -> list[str]:
        cls = type(value)
        if isinstance(value, (io.StringIO, io.BytesIO)):
            return [self.text(value.getvalue(), depth), str(value.tell())]
        if isinstance(value, io.IOBase) and value.readable():
            if isinstance(name := getattr(value, "name", None), str) and os.path.isfile(name):
                return [self.path(name)]
        elif hasattr(cls, "close") and cls not in (GeneratorType, AsyncGeneratorType):
            raise _Resource
        elif not hasattr(cls, "__next__") and not hasattr(cls, "__anext__"):
            # This is how `copy` sees an object. Nothing is pickled.
            reduce = copyreg.dispatch_table.get(cls)
            parts = reduce(value) if reduce else value.__reduce_ex__(4)
            if isinstance(parts, str):
                return [parts]
            items = [list(it or ()) for it in parts[3:5]]
            return list(self.each([*parts[1:3], *items], depth))
        if self.open_libraries > 1:
            raise _Resource
        self.seen.has_stream = True
        return []


def _state(path: str) -> Any:
    with contextlib.suppress(OSError, ValueError):
        if os.path.isfile(path):
            found = os.stat(path)
            return found.st_size, found.st_ino, found.st_mtime_ns, found.st_ctime_ns
    return None


def _file_digest(path: str, state: Any) -> str:
    # A small file can change within one tick of the file system's clock.
    read = _read_file if state[0] > 1 << 20 else _read_file.__wrapped__
    return read(path, state)


@functools.lru_cache(256)
def _read_file(path: str, _state: Any) -> str:
    total = hashlib.sha256()
    with contextlib.suppress(OSError), open(path, "rb") as file:
        while block := file.read(1 << 20):
            total.update(block)
    return total.hexdigest()


def _contents(value: Any, name: str) -> str:
    try:
        if name == "numpy.ndarray" and not value.dtype.hasobject:
            data = value.tobytes()
        elif name.startswith("pandas."):
            data = sys.modules["pandas"].util.hash_pandas_object(value).to_numpy().tobytes()
        elif name.startswith("polars."):
            frame = value.to_frame() if name == "polars.Series" else value
            data = ascii(frame.hash_rows().to_list()).encode()
        else:
            data = ascii(value.to_pydict()).encode()
    except Exception:  # noqa: BLE001 - each library has its own errors for cells that it cannot hash
        data = b""
    return f"{getattr(value, 'shape', '')}{hashlib.sha256(data).hexdigest()}"


@functools.cache
def _attempt_folder() -> str:
    output = os.environ.get("QUORATE_OUTPUT") if "QUORATE_PROJECT_DIR" in os.environ else None
    return os.path.dirname(output) + "/" if output else ""


def _portable(text: str) -> str:
    """Each attempt has another folder."""
    return text.replace(folder, "\0") if (folder := _attempt_folder()) else text


@functools.cache
def _is_own(module: str) -> bool:
    file = getattr(sys.modules.get(module), "__file__", None) or ""
    return _portable(file) != file
