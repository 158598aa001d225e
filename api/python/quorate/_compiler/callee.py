"""Turns the call of a workflow or a flow in a workflow function into a sub-workflow task."""

from __future__ import annotations

import hashlib
import inspect
import re
from typing import Any

from .. import _kinds as kinds
from .._api import Flow, Workflow
from .._base import dumps
from .._types import conform
from .._values import encode
from . import Mistake, flows, refs
from .graph import Graph, signature_of
from .refs import Ref, member
from .templates import escape


def call(graph: Graph, callee: Workflow, args: Any, kwargs: dict[str, Any]) -> Ref:
    name = callee.settings.get("name") or callee.__name__
    if not graph.is_recording:
        advice = 'remove the call, or put it under `if __name__ == "__main__":`'
        raise Mistake(f"only Quorate calls the workflow function {callee.__name__}", advice)
    function = inspect.unwrap(callee)
    signature = inspect.signature(function)
    try:
        given = signature.bind(*args, **kwargs).arguments
    except TypeError as error:
        raise Mistake(f"wrong arguments for workflow {name}: {error}") from None
    values = {key: _parameter(callee, signature.parameters[key], it) for key, it in given.items()}
    keys = {"workflow": {"name": name, **({"params": values} if values else {})}}
    task = callee.call_keys.get("id") or _id(graph, name, given.values())
    step = graph.step(task, callee.call_keys | keys)
    graph.called.add(function)
    return _result(callee, signature.return_annotation, step)


def _parameter(callee: Workflow, parameter: inspect.Parameter, value: Any) -> Any:
    if not refs.is_constant(value):
        return value
    hint = (flows.declared(parameter) if isinstance(callee, Flow) else parameter).annotation
    kind = kinds.of(hint, callee.__module__)
    plain = encode(conform(value, kind, f"argument `{parameter.name}` of {callee.__name__}"))[1]
    if plain is None or kind != kinds.required(kind) and not isinstance(plain, str):
        return escape("" if plain is None else dumps(plain).decode())
    return escape(plain)


def _id(graph: Graph, name: str, values: Any) -> str:
    """Name the task after its arguments, so that a repair finds it in a later version."""
    wanted = "_".join([name, *map(signature_of, values)])
    if not re.fullmatch(r"[\w-]{1,48}", wanted, re.ASCII):
        wanted = f"{name}_{hashlib.sha256(ascii(wanted).encode()).hexdigest()[:8]}"
    taken = {node.id for node in graph.nodes}
    numbered = (f"{wanted}_{number}" for number in range(2, len(taken) + 3))
    return next(it for it in (wanted, *numbered) if it not in taken)


def _result(callee: Workflow, hint: Any, step: Ref) -> Ref:
    """Only the annotation tells what the text of an output means."""
    try:
        kind = kinds.of(hint, callee.__module__)
    except Mistake:
        return step
    base, [node] = kinds.required(kind), step._operands
    if kind in ("any", "NoneType"):
        return step
    if kinds.has_files(kind):
        node.no_value = "a file or a table does not leave its run; store it, and return a str"
        return step
    if kinds.head(base) in ("dict", "record") and not isinstance(callee, Flow):
        outputs: Ref = step.outputs
        return outputs
    output = f"{member('tasks', node.id)}.outputs.result"
    text = f"({output} | from_json)" if kinds.head(base) in kinds.PARSED else output
    text = text if base == kind else f"({text} if {output} != '' else none)"
    result = Ref("expression", (text, node), kind, f"the result of {node.id}")
    if isinstance(callee, Flow) and flows.has_exact_output(callee):
        node.exact_result = result
    return result
