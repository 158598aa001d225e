"""Declares the arguments of a workflow function as parameters."""

from __future__ import annotations

import inspect
from pathlib import Path
from typing import Any

from .. import _api
from .. import _kinds as kinds
from .._base import dumps
from .._types import conform, describe, find_class
from .._values import encode
from . import Finding, Mistake, templates
from .refs import Ref, member

TYPES = {
    **{name: name for name in ("int", "float", "bool", "date", "datetime")},
    **dict.fromkeys(["str", "Decimal", "UUID", "Path", "time"], "string"),
    **dict.fromkeys([*kinds.LISTS, "set", "frozenset"], "list"),
    **dict.fromkeys(["dict", "record", "class"], "map"),
    **dict.fromkeys(["literal", "enum"], "enum"),
}

# These refuse a wrong value before the run starts, where the parameter has to be a string.
NUMBER = r"-?(0|[1-9][0-9]*)(\.[0-9]+)?([eE][-+]?[0-9]+)?"
DATE = "[0-9]{4}-[0-9]{2}-[0-9]{2}"
PATTERNS = {
    "int": "-?(0|[1-9][0-9]*)",
    "float": NUMBER,
    "Decimal": NUMBER,
    "bool": "true|false",
    "date": DATE,
    "datetime": DATE + "T[0-9:.]+(Z|[-+][0-9:]+)",
    "UUID": "[0-9a-fA-F-]{32,36}",
}


def _stored(default: Any, kind: Any, name: str) -> Any:
    """Return a default as JSON. Tasks rebuild it from that, so check that they get the same."""
    plain, head = encode(default)[1], kinds.head(kinds.required(kind))
    if default is None or TYPES[head] not in ("list", "map"):
        return plain
    back = conform(plain, kind, f"the stored default of `{name}`", True)
    message = f"the default of `{name}` would reach tasks as {back!r:.100}"
    if head == "class" and (type(back), encode(back)[1]) != (type(default), plain):
        raise Mistake(message, "take its fields as parameters, and build the object in a task")
    assert _api.graph
    findings, line = _api.graph.findings, _api.graph.first_line
    if head != "class" and back != (list(default) if head == "sequence" else default):
        findings.append(Finding("lossy-default", message, "annotate the types of its items", line))
    return plain


def declare(parameter: inspect.Parameter, module: str) -> tuple[dict[str, Any], Ref]:
    """Return the keys of a parameter, and the placeholder for its value."""
    name, default, hint = parameter.name, parameter.default, parameter.annotation
    if parameter.kind in (parameter.VAR_POSITIONAL, parameter.VAR_KEYWORD):
        raise Mistake(f"a workflow cannot take *{name}", "name each parameter")
    has_value = default is not parameter.empty and not isinstance(default, Ref)
    cls = Path if isinstance(default, Path) else type(default)
    kind = kinds.of(cls if hint is parameter.empty and has_value else hint, module)
    base = kinds.required(kind)
    head = kinds.head(base)
    if head not in TYPES:
        advice = f"annotate it with a type such as str, int, date or list[str]: `{name}: str`"
        raise Mistake(f"parameter `{name}` cannot have the type {describe(kind)}", advice)
    keys: dict[str, Any] = {"type": TYPES[head]}
    text = variable = member("params", name)
    if keys["type"] == "enum":
        values = base[1:] if head == "literal" else [it.value for it in find_class(base[1])]
        if {type(value) for value in values} not in ({str}, {int}):
            raise Mistake(f"the choices of parameter `{name}` must be all str or all int")
        keys["enum"] = [str(value) for value in values]
        text = text if type(values[0]) is str else f"({text} | int)"
    if base != kind:
        # A parameter cannot be null, so the empty string stands for None.
        if keys["type"] in ("int", "float", "bool", "list", "map"):
            text += " | from_json"
        text = f"({text} if {variable} else none)"
        keys |= {"enum": ["", *keys["enum"]]} if "enum" in keys else {"type": "string"}
    if keys["type"] == "string" and head in PATTERNS:
        keys["pattern"] = PATTERNS[head] if base == kind else f"({PATTERNS[head]})?"
    if has_value:
        default = _stored(conform(default, kind, f"the default of `{name}`"), kind, name)
        if keys["type"] in ("string", "enum") and not isinstance(default, str):
            default = "" if default is None else dumps(default).decode()
        keys["default"] = templates.escape(default)
    elif isinstance(default, Ref):
        keys["default"] = default
    return keys, Ref("expression", (text,), kind, f"parameter `{name}`")
