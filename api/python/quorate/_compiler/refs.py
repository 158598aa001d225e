"""Placeholders for the values that exist only in a run.

A placeholder is an expression tree. Its operations and their operands are:

    result NODE              the value that a Python task returns
    step NODE                another task, which has no value
    file NODE PATH           an artifact of such a task
    expression TEXT [NODE]   a value that the cluster evaluates, and the task that it reads
    item REF KEY, attribute REF NAME, call REF ARGS KWARGS, operator SYMBOL LEFT RIGHT, not REF
    join PART..., format REF CONVERSION SPEC      an f-string and one of its fields
"""

from __future__ import annotations

import json
import sys
from collections.abc import Callable, Iterator
from typing import Any, NoReturn

from .. import _api
from .. import _kinds as kinds
from .._types import SCALARS, describe, find_class, scalar_class
from . import Mistake

COMPARISONS = {"eq": "==", "ne": "!=", "lt": "<", "le": "<=", "gt": ">", "ge": ">="}
ARITHMETIC = {"add": "+", "sub": "-", "mul": "*", "truediv": "/", "floordiv": "//", "mod": "%"}
LOGIC = {"and": "&", "or": "|"}
CONVERSIONS: dict[str, Callable[[Any], str]] = {"s": str, "r": repr, "a": ascii}
IN_TASK = "do this inside a @task function"
USE_FLOW = "with @flow in place of @workflow, the function runs as plain Python"
USE_WHEN = "use TASK.options(when=CONDITION), and combine conditions with &, | and ~"

# These ask whether a value is code, such as a coroutine, which no value of a run is.
INTROSPECTION = ("quorate", "inspect", "asyncio")


class Ref(_api.Step):
    """Its own attributes start with `_`, because all others are fields of the value."""

    def __init__(self, operation: str, operands: tuple[Any, ...], kind: Any, label: str) -> None:
        self._operation, self._operands, self._kind, self._label = operation, operands, kind, label
        # Workers execute the top level too, but have no placeholders.
        if operation != "expression" and not (_api.graph and _api.graph.is_recording):
            advice = 'outside the workflow function, use one expression: expr("ds | add_days(-1)")'
            raise self._mistake("compute with", advice)

    def _mistake(self, action: str, advice: str = IN_TASK) -> Mistake:
        message = f"cannot {action} {self._label}: its value exists only in a run"
        is_recording = _api.graph and _api.graph.is_recording
        return Mistake(message, f"{advice}; {USE_FLOW}" if is_recording else advice)

    @property  # type: ignore[misc]
    def __class__(self) -> Any:
        """`isinstance` asks this before it answers no, also in libraries."""
        frame: Any = sys._getframe(1)
        while frame.f_globals.get("__name__") in ("abc", "typing"):
            frame = frame.f_back
        if frame.f_globals.get("__name__", "").partition(".")[0] not in INTROSPECTION:
            from . import questions

            questions.doubt(self, questions.type_mistake(self), may_mean_task=True)
        return Ref

    def __setattr__(self, name: str, value: Any) -> None:
        if not name.startswith("_"):
            raise self._mistake("change")
        super().__setattr__(name, value)

    def __deepcopy__(self, memo: Any) -> NoReturn:
        raise self._mistake(
            "build an object from", "pass it alone, or in a list, a tuple or a dict"
        )

    def __bool__(self) -> NoReturn:
        raise self._mistake("branch on", USE_WHEN)

    def __iter__(self) -> Iterator[Ref]:
        if kinds.head(self._kind) != "fixed":
            raise self._mistake("loop over", "use TASK.map(items), or " + IN_TASK)
        return (self[index] for index in range(len(self._kind) - 1))

    def __repr__(self) -> NoReturn:
        raise self._mistake("make a string of", "use an f-string, or " + IN_TASK)

    def __format__(self, spec: str) -> str:
        return repr(self)

    def _compute(self, *_: Any) -> NoReturn:
        raise self._mistake("compute with")

    __len__ = __hash__ = __contains__ = __fspath__ = __setitem__ = _compute
    __index__ = __int__ = __float__ = __round__ = __abs__ = __pow__ = _compute

    def __rshift__(self, other: Any) -> NoReturn:
        raise Mistake("`>>` does not order tasks", "use second.options(needs=first())()")

    __rrshift__ = __lshift__ = __rlshift__ = __rshift__

    def __getitem__(self, key: Any) -> Ref:
        kind = "any" if isinstance(key, slice) else kinds.part(self._kind, key)
        return Ref("item", (self, key), kind, self._label)

    def __getattr__(self, name: str) -> Any:
        if name.startswith("_"):
            raise AttributeError(name)
        if self._operation == "step":
            return self._of_step(name)
        kind = kinds.required(self._kind)
        if kinds.head(kind) == "class":
            exists = name in kind[2] or hasattr(find_class(kind[1]), name)
        else:
            exists = kinds.head(kind) not in SCALARS or hasattr(scalar_class(kind), name)
        if not exists or kind == "NoneType":
            raise Mistake(f"{self._label} is {describe(kind)}, which has no attribute `{name}`")
        if name in ("pop", "popitem", "setdefault") and kinds.head(kind) != "class":
            raise self._mistake("change")
        field = kinds.part(kind, name) if kinds.head(kind) == "class" else "any"
        return Ref("attribute", (self, name), field, self._label)

    def _of_step(self, name: str) -> Any:
        [node] = self._operands
        if name == "file":
            return lambda path: Ref("file", (node, str(path)), "Path", f"a file of {node.id}")
        if name not in ("outputs", "state"):
            raise Mistake(f"a step has no `{name}`", 'use .outputs["NAME"], .state or .file(PATH)')
        kind, label = ("str", "the state") if name == "state" else ("any", "an output")
        text = f"{member('tasks', node.id)}.{name}"
        return Ref("expression", (text, node), kind, f"{label} of {node.id}")

    def __call__(self, /, *args: Any, **kwargs: Any) -> Ref:
        if self._operation != "attribute":
            raise self._mistake("call")
        call = Ref("call", (self, args, kwargs), "any", self._label)
        assert _api.graph
        _api.graph.method_calls.append((call, _api.graph.line()))
        return call

    def __neg__(self) -> Any:
        return _operator("*", False)(self, -1)

    def __invert__(self) -> Ref:
        return Ref("not", (condition(self),), "bool", self._label)


def _operator(symbol: str, is_reflected: bool) -> Callable[[Ref, Any], Ref]:
    def apply(ref: Ref, other: Any) -> Ref:
        pair = (other, ref) if is_reflected else (ref, other)
        found, kind = [kind_of(it) for it in pair], "any"
        if symbol == "+" and found == ["str", "str"]:
            return Ref("join", pair, "str", ref._label)
        if symbol in LOGIC.values():
            pair, kind = (condition(pair[0]), condition(pair[1])), "bool"
        elif symbol in COMPARISONS.values():
            kind = "bool"
        elif found == ["date", "timedelta"]:
            kind = "date"
        elif all(it in ("int", "float") for it in found):
            kind = "float" if "float" in found or symbol == "/" else "int"
        return Ref("operator", (symbol, *pair), kind, ref._label)

    return apply


for _name, _symbol in (COMPARISONS | ARITHMETIC | LOGIC).items():
    setattr(Ref, f"__{_name}__", _operator(_symbol, False))
    if _name not in COMPARISONS:
        setattr(Ref, f"__r{_name}__", _operator(_symbol, True))


def kind_of(value: Any) -> Any:
    return value._kind if isinstance(value, Ref) else type(value).__name__


def condition(value: Any) -> Any:
    if kind_of(value) not in ("bool", "any"):
        found = describe(kind_of(value))
        raise Mistake(f"a condition must be bool, not {found}", "compare it, as in (rows > 0)")
    return value


def inside(value: Any) -> Iterator[Ref]:
    """Yield the placeholders in a value, including the operands of placeholders."""
    if isinstance(value, Ref):
        yield value
        yield from inside(value._operands)
    elif isinstance(value, slice):
        yield from inside([value.start, value.stop, value.step])
    elif isinstance(value, (list, tuple, dict)):
        for part in value.values() if isinstance(value, dict) else value:
            yield from inside(part)


def is_constant(value: Any) -> bool:
    return next(inside(value), None) is None


def quote(text: str) -> str:
    """Write a string in an expression, without the characters that delimit templates."""
    escapes = {ord(char): f"\\u{ord(char):04x}" for char in "${}"}
    return json.dumps(text, ensure_ascii=False).translate(escapes)


def member(owner: str, key: str) -> str:
    return f"{owner}.{key}" if key.isidentifier() else f"{owner}[{quote(key)}]"


# The rewritten files of the project call the following functions.


def discard(value: Any) -> None:
    if type(value) is _api.Task:
        advice = "add its arguments, as in TASK() or TASK.options(...)()"
        raise Mistake(f"task {value.__name__} is not called", advice)


def field(value: Any, conversion: str, spec: Any) -> Any:
    if isinstance(value, Ref):
        return Ref("format", (value, conversion, spec), "str", value._label)
    return format(CONVERSIONS[conversion](value) if conversion else value, spec)


def join(*parts: Any) -> Any:
    first = next(inside(parts), None)
    return "".join(parts) if first is None else Ref("join", parts, "str", first._label)
