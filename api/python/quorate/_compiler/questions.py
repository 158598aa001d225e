"""Answers `is` and type tests about a placeholder.

The declared type gives the answer if all its values agree. A task's result also stands for the task
itself, as in `if previous is not None`, and then the answer is that for the placeholder.
"""

from __future__ import annotations

import enum
from collections.abc import Callable, Iterator
from typing import TYPE_CHECKING, Any

from .. import _api
from .. import _kinds as kinds
from .._types import COLLECTIONS, SCALARS, find_class, scalar_class
from . import Finding, Mistake, refs
from .refs import IN_TASK, Ref

if TYPE_CHECKING:
    from .node import Node

# The built-in tests, each with the number of its arguments.
TYPE_TESTS = {"isinstance": 2, "hasattr": 2, "type": 1, "callable": 1}

_CONTAINERS = {**COLLECTIONS, "fixed": tuple, "dict": dict, "record": dict, "NoneType": type(None)}


def _classes(ref: Ref) -> list[type]:
    """List the classes that the value may have. The list is empty if they are not declared."""
    found: list[type] = []
    for kind in kinds.options(ref._kind):
        head = kinds.head(kind)
        if head in _CONTAINERS or head in SCALARS:
            found.append(_CONTAINERS.get(head) or scalar_class(head))
        elif head in ("class", "enum"):
            found.append(find_class(kind[1]))
        elif head in ("literal", "sequence"):
            found += map(type, kind[1:]) if head == "literal" else (list, tuple)
        else:
            return []
    return found


def _is_only_a_task(ref: Ref) -> bool:
    return ref._operation == "step" or ref._operation == "result" and ref._kind == "NoneType"


def _answers(test: Any, ref: Ref, arguments: tuple[Any, ...]) -> set[Any]:
    classes = _classes(ref)
    if test is isinstance:
        try:
            return {issubclass(it, arguments[0]) for it in classes}
        except TypeError:
            # A protocol with fields can test only an instance.
            return set()
    if test is hasattr:
        has_fields = any(kinds.head(it) in ("class", "enum") for it in kinds.options(ref._kind))
        return set() if has_fields else {hasattr(it, arguments[0]) for it in classes}
    if test is callable:
        return set() if ref._operation == "attribute" and not classes else {False}
    return set(classes)


def type_test(test: Any, is_helper: bool) -> Callable[..., Any]:
    """Return what to call instead of `test`. A helper is any module but the workflow file."""

    def answer(value: Any, *arguments: Any) -> Any:
        if type(value) is not Ref:
            return test(value, *arguments)
        if test is isinstance and isinstance(value, *arguments):
            return True
        answers = set() if _is_only_a_task(value) else _answers(test, value, arguments)
        # A helper that asks whether it has one task or a list must not get the result's type.
        is_list = value._operation == "result" and bool({list, tuple} & {*_classes(value)})
        if len(answers) == 1 and not (is_list and True in answers and is_helper):
            return answers.pop()
        doubt(value, type_mistake(value), may_mean_task=is_helper or test is not isinstance)
        try:
            return test is not callable and test(value, *arguments)
        except Mistake:
            # `hasattr` has asked for an attribute that the placeholder refuses.
            return False

    return answer if any(test is it for it in (isinstance, hasattr, type, callable)) else test


def type_mistake(ref: Ref) -> Mistake:
    return ref._mistake("test the type of", "for text use an f-string, or " + IN_TASK)


def is_same(left: Any, right: Any, is_helper: bool) -> bool:
    for value, other in ((left, right), (right, left)):
        # No other object keeps its identity on the way to a task.
        if issubclass(type(other), (type(None), bool, enum.Enum)):
            identified(value, is_helper or value is right, type(other))
    return left is right


def identified(value: Any, may_mean_task: bool, other: type = object) -> Any:
    """Check an operand of `is`, given the class of the other operand."""
    if type(value) is Ref:
        classes = _classes(value)
        shared = [it for it in classes if issubclass(it, (type(None), bool, enum.Enum))]
        is_unknown = not classes and kinds.head(value._kind) != "library"
        if is_unknown or any(issubclass(it, other) for it in shared):
            advice = "use == or != in TASK.options(when=...), or " + IN_TASK
            doubt(value, value._mistake("use `is` on", advice), may_mean_task)
    return value


def matched(value: Any, is_helper: bool) -> Any:
    """Check the subject of `match`."""
    if type(value) is Ref:
        doubt(value, value._mistake("branch on", refs.USE_WHEN), is_helper)
    return value


def doubt(ref: Ref, mistake: Mistake, may_mean_task: bool) -> None:
    """Refuse a test that the types cannot decide, unless it may be about a task."""
    if _is_only_a_task(ref):
        return
    if ref._operation != "result" or not may_mean_task or not _api.graph:
        raise mistake
    mistake.line = _api.graph.line()
    _api.graph.doubts.append((ref, mistake))


def check(doubts: list[tuple[Ref, Mistake]], nodes: list[Node]) -> Iterator[Finding]:
    """A test was about a task if the workflow goes on to name that task in `needs`."""
    needed = set(map(id, refs.inside([it.keys.get("needs") for it in nodes])))
    for ref, mistake in doubts:
        if id(ref) in needed:
            continue
        if ref._kind != "any":
            raise mistake
        message = f"this test sees a placeholder, not {ref._label}"
        advice = "annotate the task's result, or " + IN_TASK
        yield Finding("tested-placeholder", message, advice, mistake.line or 1)
