"""Turns annotations into the kinds that `_types` describes, and compares kinds."""

from __future__ import annotations

import ast
import enum
import inspect
import sys
import types
import typing
from collections import abc
from typing import Any

from ._base import Mistake
from ._types import COLLECTIONS, SCALARS, find_class, library_class, scalar_class
from ._values import field_names, is_model

LISTS = ("list", "tuple", "fixed", "sequence")

# The outputs of a run are text. Those of these types are JSON.
PARSED = ("int", "float", "bool", "dict", "record", "class", "set", "frozenset", *LISTS)
UNIONS = (typing.Union, getattr(types, "UnionType", typing.Union))
WRAPPERS = ("Annotated", "Final", "Required", "NotRequired", "ReadOnly")


def of(hint: Any, module: str, outer: tuple[Any, ...] = ()) -> Any:
    """Convert an annotation. `outer` has the types that contain it, which ends a recursive type."""

    def inner(part: Any, home: str = module) -> Any:
        return of(part, home, (*outer, hint))

    if hint in (Any, object, inspect.Parameter.empty, *outer) or isinstance(hint, typing.TypeVar):
        return "any"
    if isinstance(hint, (str, typing.ForwardRef)):
        return inner(_evaluate(hint if isinstance(hint, str) else hint.__forward_arg__, module))
    if hint in (None, type(None), typing.NoReturn):
        return "NoneType"
    for alias in ("__supertype__", "__value__"):
        if hasattr(hint, alias):
            return inner(getattr(hint, alias))
    base, args = typing.get_origin(hint) or hint, typing.get_args(hint)
    name = getattr(base, "__name__", "")
    if name in WRAPPERS and args:
        return inner(args[0])
    if base in UNIONS:
        return ("union", *(option for part in args for option in options(inner(part))))
    if base is typing.Literal and all(type(it) in (str, int, bool, type(None)) for it in args):
        return ("literal", *args)
    if name in SCALARS and base is scalar_class(name):
        return name
    if base is tuple and args and args[-1] is not ...:
        return ("fixed", *map(inner, args))
    if base in (*COLLECTIONS.values(), abc.Sequence, abc.Collection, abc.Iterable):
        return (name if name in COLLECTIONS else "sequence", inner(args[0] if args else Any))
    if base in (dict, abc.Mapping, abc.MutableMapping):
        return ("dict", *map(inner, args or (Any, Any)))
    if isinstance(base, type):
        path, fields = f"{base.__module__}:{base.__qualname__}", field_names(base)
        if foreign := library_class(base.__module__, name):
            return ("library", foreign)
        if base.__module__ == "numpy" and (scalar := _numpy_scalar(base)):
            return scalar
        if is_model(base) and find_class(path):
            # A model checks its own fields, and has types of its own.
            return ("class", path, _model_fields(base))
        hints = {
            key: (part, cls.__module__)
            for cls in reversed(base.__mro__)
            for key, part in getattr(cls, "__annotations__", {}).items()
        }
        if issubclass(base, enum.Enum) and find_class(path):
            return ("enum", path)
        if hasattr(base, "__required_keys__"):
            keys = sorted(base.__required_keys__)
            required = [key for key in keys if "NotRequired[" not in str(hints[key][0])]
            return ("record", name, {key: inner(*hints[key]) for key in hints}, required)
        if fields is not None and find_class(path):
            return ("class", path, {key: inner(*hints.get(key, (Any, module))) for key in fields})
    raise Mistake(
        f"a value of type {name or hint} cannot travel between tasks",
        "use built-in types or a dataclass, or write a file and return its Path",
    )


def _numpy_scalar(cls: type) -> str | None:
    kinds = {"integer": "int", "floating": "float", "bool_": "bool", "str_": "str"}
    numpy = sys.modules["numpy"]
    return next((it for name, it in kinds.items() if issubclass(cls, getattr(numpy, name))), None)


def _model_fields(model: Any) -> dict[str, str]:
    hints = {name: field.annotation for name, field in model.model_fields.items()}
    simple = (bool, int, float, str)
    return {name: it.__name__ if it in simple else "any" for name, it in hints.items()}


class _Unions(ast.NodeTransformer):
    """Rewrites `A | B`, which Python 3.9 cannot evaluate."""

    def visit_BinOp(self, node: ast.BinOp) -> ast.AST:
        pair = ast.Tuple([self.visit(node.left), self.visit(node.right)], ast.Load())
        return ast.Subscript(ast.Name("__union__", ast.Load()), pair, ast.Load())


def _evaluate(text: str, module: str) -> Any:
    try:
        code = ast.unparse(_Unions().visit(ast.parse(text, mode="eval")))
        return eval(code, vars(sys.modules[module]), {"__union__": typing.Union})
    except (NameError, AttributeError, SyntaxError, TypeError) as error:
        advice = "import the type at the top of the file, outside `if TYPE_CHECKING`"
        raise Mistake(f"cannot read the annotation `{text}`: {error}", advice) from None


def head(kind: Any) -> str:
    return kind if isinstance(kind, str) else str(kind[0])


def options(kind: Any) -> list[Any]:
    return list(kind[1:]) if head(kind) == "union" else [kind]


def required(kind: Any) -> Any:
    """Remove None from `T | None`."""
    rest = [option for option in options(kind) if option != "NoneType"]
    return rest[0] if len(rest) == 1 else kind


def is_small(kind: Any) -> bool:
    """Whether every value fits in an output, and can be restored from it exactly."""
    return required(kind) in ("NoneType", "bool", "int", "float", "date", "UUID")


def contains(kind: Any, name: str) -> bool:
    if isinstance(kind, dict):
        return any(contains(it, name) for it in kind.values())
    if head(kind) == name:
        return True
    is_nested = isinstance(kind, tuple) and kind[0] != "literal"
    return is_nested and any(contains(it, name) for it in kind[1:] if not isinstance(it, list))


def has_files(kind: Any) -> bool:
    return contains(kind, "Path") or contains(kind, "library")


def part(kind: Any, key: Any = None) -> Any:
    """Return the kind of an item or a field."""
    kind = required(kind)
    if head(kind) in ("class", "record"):
        return kind[2].get(key, "any") if isinstance(key, str) else "any"
    if head(kind) == "fixed":
        return kind[1:][key] if isinstance(key, int) and key < len(kind) - 1 else "any"
    return kind[-1] if head(kind) in (*COLLECTIONS, "sequence", "dict") else "any"


def may_fit(given: Any, wanted: Any) -> bool:
    """Whether a task that wants one kind can accept some values of another."""
    heads = {head(given), head(wanted)}
    if "union" in heads:
        return any(may_fit(one, other) for one in options(given) for other in options(wanted))
    if heads & {"any", "literal", "enum"} or (given, wanted) == ("int", "float"):
        return True
    if "library" in heads:
        return bool(given == wanted or given == ("library", "pandas.Timestamp"))
    if len(heads) == 1 or "sequence" in heads and heads <= {*LISTS, *COLLECTIONS}:
        return may_fit(part(given), part(wanted))
    return heads <= {"tuple", "fixed", "class"} or heads <= {"dict", "record"}
