"""Checks values against declared types, and parses the text of parameters and outputs.

The compiler turns each annotation into a literal, called a kind, so that tasks need no `typing`:

    "any", "NoneType", "int", "date", ...      a key of SCALARS
    ("list", KIND)                             also "tuple", "set", "frozenset" and "sequence"
    ("dict", KIND, KIND)
    ("fixed", KIND, ...)                       a tuple of known length
    ("union", KIND, ...)
    ("literal", VALUE, ...)
    ("enum", "MODULE:NAME")
    ("class", "MODULE:NAME", {FIELD: KIND})    a dataclass, a named tuple or a pydantic model
    ("library", "PACKAGE.NAME")                a key of LIBRARIES, and one of its classes
    ("record", NAME, {KEY: KIND}, [REQUIRED])  a TypedDict
"""

from __future__ import annotations

import os
import sys

from ._base import Refused

TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import Any

ZONE = "RUN_TIMEZONE"

# The module of each type. A subclass comes before its base.
SCALARS = {
    **dict.fromkeys(["bool", "int", "float", "str", "bytes"], "builtins"),
    **dict.fromkeys(["datetime", "date", "time", "timedelta"], "datetime"),
    "Decimal": "decimal",
    "UUID": "uuid",
    "Path": "pathlib",
}
COLLECTIONS: dict[str, Any] = {"list": list, "tuple": tuple, "set": set, "frozenset": frozenset}

# The classes that `_foreign` stores, by package.
LIBRARIES = {
    "pandas": ("DataFrame", "Series", "Timestamp", "Timedelta", "NaTType", "NAType"),
    "polars": ("DataFrame", "Series"),
    "pyarrow": ("Table", "RecordBatch", "ChunkedArray"),
    "numpy": ("ndarray",),
}

# The further classes that it stores, by the end of their names.
FAMILIES = {
    "pandas": ("Index", "Array", "Categorical", "Period", "Interval"),
    "pyarrow": ("Array",),
}


def library_class(module: str, name: str) -> str | None:
    package = module.partition(".")[0]
    if name in LIBRARIES.get(package, ()):
        return f"{package}.{name}"
    return next((f"{package}.{it}" for it in FAMILIES.get(package, ()) if name.endswith(it)), None)


def builtin(value: Any) -> Any:
    """Convert a scalar of NumPy to the built-in type that holds it exactly."""
    numpy = sys.modules.get("numpy")
    if numpy is None or not isinstance(value, numpy.generic):
        return value
    if value.dtype.kind in "Mm" and type(value.item()) is int:
        coarse = value.astype(f"{value.dtype.kind}8[us]")
        return coarse.item() if coarse == value else value
    return value.item()


def scalar_class(name: str) -> Any:
    return getattr(__import__(SCALARS[name]), name)


def scalar_name(value: Any) -> str | None:
    for name, module in SCALARS.items():
        if isinstance(value, getattr(sys.modules.get(module), name, ())):
            return name
    return None


def find_class(name: str) -> Any:
    """Look up `MODULE:NAME`. It imports nothing, because the name may come from stored data."""
    module, path = name.split(":")
    found: Any = sys.modules.get(module)
    for part in path.split("."):
        found = getattr(found, part, None)
    if not isinstance(found, type):
        raise Refused(f"class {name} is not defined or imported at the top of the workflow file")
    return found


def describe(kind: Any) -> str:
    if isinstance(kind, str):
        return {"NoneType": "None", "any": "Any"}.get(kind, kind)
    head, *rest = kind
    if head in ("enum", "class", "record", "library"):
        return str(rest[0].split(":")[-1])
    if head in ("union", "literal"):
        return " | ".join(map(describe if head == "union" else repr, rest))
    return f"{'tuple' if head == 'fixed' else head}[{', '.join(map(describe, rest))}]"


def conform(value: Any, kind: Any, label: str, is_text: bool = False) -> Any:
    value = builtin(value)
    try:
        if kind[0] == "library":
            name = library_class(type(value).__module__, type(value).__name__)
            is_no_time = name == "pandas.NaTType" and kind[1].startswith("pandas.Time")
            if name != kind[1] and not is_no_time:
                raise TypeError
            return value
        if isinstance(kind, str):
            return _scalar(value, kind, is_text)
        if kind[0] in ("union", "literal", "enum"):
            return _choice(value, kind, label, is_text)
        if is_text and isinstance(value, str):
            import json

            value = json.loads(value)
        return _container(value, kind, label, is_text)
    except (ValueError, TypeError, LookupError, ArithmeticError):
        # A shortened secret would escape the masks of the log, so a long value is left out.
        shown = f" {value!r}" if len(repr(value)) <= 60 else ""
        found = "None" if value is None else type(value).__name__ + shown
        raise Refused(f"{label} must be {describe(kind)}, but is {found}") from None


def _scalar(value: Any, kind: str, is_text: bool) -> Any:
    if kind == "any" or value is None and kind == "NoneType":
        return value
    found, cls = scalar_name(value), scalar_class(kind)
    if found == kind:
        # The receiver may not have pandas.
        if getattr(value, "nanosecond", None) == 0:
            return value.to_pydatetime()
        return str.__str__(value) if cls is str else cls(value) if cls in (int, float) else value
    if (found, kind) == ("int", "float") and float(value) == value:
        return float(value)
    if is_text and found == "str":
        return in_zone(parse(value, kind)) if kind == "datetime" else parse(value, kind)
    if is_text and found in ("int", "float"):
        if kind == "Decimal" or found == "int" and kind in ("str", "bool"):
            return parse(str(value), kind)
        if kind == "int" and value % 1 == 0 and abs(value) <= 2**53:
            return int(value)
    raise TypeError


def parse(text: str, kind: str) -> Any:
    if kind == "bool":
        return {"true": True, "false": False, "1": True, "0": False}[text.lower()]
    if kind in ("date", "datetime", "time"):
        # Before 3.11, Python reads neither `Z` nor a fraction of any length.
        head, dot, tail = text.replace("Z", "+00:00").partition(".")
        digits = len(tail) - len(tail.lstrip("0123456789"))
        fraction = dot + tail[:digits].ljust(6, "0")[:6] if dot else ""
        return scalar_class(kind).fromisoformat(head + fraction + tail[digits:])
    return scalar_class(kind)(text)


def in_zone(moment: Any) -> Any:
    """Replace the offset of a time with the workflow's zone, so that days follow its clocks."""
    name = os.environ.get(ZONE, "UTC")
    if name == "UTC" or moment.tzinfo is None:
        return moment
    import zoneinfo

    try:
        local = moment.astimezone(zoneinfo.ZoneInfo(name))
    except zoneinfo.ZoneInfoNotFoundError:
        problem = f"Python does not know the time zone {name}, so times have a fixed offset"
        print(f"warning: {problem}; install tzdata", file=sys.stderr)
        return moment
    return local if local.utcoffset() == moment.utcoffset() else moment


def _choice(value: Any, kind: Any, label: str, is_text: bool) -> Any:
    head, *options = kind
    if head == "union":
        if value is not None and len(options) == 2 and "NoneType" in options:
            return conform(value, options[options[0] == "NoneType"], label, is_text)
        # The value's own type comes first, so that `float | int` keeps an integer.
        options.sort(key=lambda option: option != scalar_name(value))
        for may_parse in sorted({False, is_text}):
            for option in options:
                try:
                    return conform(value, option, label, may_parse)
                except Refused:
                    continue
        raise TypeError
    if head == "enum":
        cls = find_class(kind[1])
        if isinstance(value, cls):
            return value
        options = list(cls)
    for option in options:
        is_same = type(value) is type(option) and value == option
        if is_same or is_text and str(value) == str(getattr(option, "value", option)):
            return option
    raise TypeError


def _container(value: Any, kind: Any, label: str, is_text: bool) -> Any:
    def inner(item: Any, wanted: Any, key: Any) -> Any:
        return conform(item, wanted, f"{label}[{key!r}]", is_text)

    head, *rest = kind
    if head == "class" and isinstance(value, find_class(rest[0])):
        for name, wanted in rest[1].items():
            conform(getattr(value, name), wanted, f"{label}.{name}")
        return value
    if head in ("dict", "record", "class"):
        if not isinstance(value, dict) or head == "class" and not is_text:
            raise TypeError
        if head == "dict":
            keys = [conform(key, rest[0], f"a key of {label}", is_text) for key in value]
            return {key: inner(item, rest[1], key) for key, item in zip(keys, value.values())}
        fields = {key: inner(item, rest[1].get(key, "any"), key) for key, item in value.items()}
        if head == "record" and not fields.keys() >= set(rest[2]):
            raise TypeError
        return fields if head == "record" else find_class(rest[0])(**fields)
    cls = COLLECTIONS[{"fixed": "tuple", "sequence": type(value).__name__}.get(head, head)]
    if not isinstance(value, list if is_text else cls):
        raise TypeError
    kinds = rest if head == "fixed" else rest * len(value)
    if len(kinds) != len(value):
        raise TypeError
    return cls(inner(item, kinds[at], at) for at, item in enumerate(value))


class Results(list):  # type: ignore[type-arg]
    """The values of a map. It also answers like a future, which has ended."""

    def result(self) -> list[Any]:
        return list(self)

    def wait(self) -> None:
        """The calls have ended."""
