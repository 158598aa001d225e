"""Converts the values of keys to JSON data, and their placeholders to `${{ }}` expressions."""

from __future__ import annotations

import datetime
from collections.abc import Callable, Mapping
from typing import Any, NoReturn

from .. import _kinds as kinds
from .._api import Task
from .._base import INPUTS, RESULT, TABLE, dumps
from .._types import describe
from .._values import encode
from . import Mistake, refs
from .node import Node
from .refs import Ref, member, quote

# The cluster sees these as strings, and would compare their spelling.
INCOMPARABLE = ("Decimal", "datetime", "time")


def template(expression: str) -> str:
    return "${{ " + expression + " }}"


def escape(data: Any) -> Any:
    """Keep the cluster from evaluating the strings in JSON data."""
    if isinstance(data, list):
        return [escape(part) for part in data]
    if isinstance(data, dict):
        return {key: escape(part) for key, part in data.items()}
    is_special = isinstance(data, str) and any(mark in data for mark in ("$", "{{", "\0"))
    return template(quote(data)) if is_special else data


def may_look_typed(text: Any) -> bool:
    """Whether the cluster might read a string as a number, a boolean or a time."""
    if isinstance(text, Ref):
        return True
    return text.strip().lower() in ("true", "false") or any(map(str.isdigit, text))


def is_from_python(value: Any) -> bool:
    """Whether a value has the type that Python gave it, unlike the output of a step."""
    return not any(it._operation == "expression" and it._kind == "any" for it in refs.inside(value))


def unsupported(ref: Ref) -> NoReturn:
    raise Mistake(
        f"a key cannot compute this from {ref._label}",
        "compute it in a @task and use its result, or write it with expr()",
    )


class Templates:
    """Converts the keys of one task, and adds the dependencies that they imply."""

    def __init__(self, node: Node, collect: Callable[[Any, str, Any], Node]) -> None:
        self.node, self.collect = node, collect

    def key(self, name: str, value: Any) -> Any:
        if name in ("needs", "then", "else"):
            return self.ids(value)
        if name == "when" and not isinstance(value, str):
            return self.expression(refs.condition(value))
        if name == "switch" and isinstance(value, (list, tuple)):
            return [{key: self.key(key, part) for key, part in dict(arm).items()} for arm in value]
        if name == "inputs":
            entries = value if isinstance(value, (list, tuple)) else [value]
            return [self.input(entry) for entry in entries]
        if name == "copy" and isinstance(value, dict) and isinstance(value.get("from"), Ref):
            value = value | {"from": self.table(value["from"])}
        return self.data(value)

    def table(self, ref: Ref) -> dict[str, str]:
        """Name the result of a task as the source of a copy. A map gives the rows of all items."""
        producer = ref._operands[0] if ref._operation == "result" else None
        if producer:
            self.node.take(producer, RESULT, f"{INPUTS}/{producer.id}")
        if not producer or not producer.has_file or producer.artifact != RESULT:
            raise Mistake(f"{ref._label} is not a table", "return one data frame from a @task")
        producer.is_copied = True
        return {"parquet": f"{INPUTS}/{producer.id}/{'*/' if producer.is_map else ''}{TABLE}"}

    def input(self, entry: Any) -> Any:
        keys = entry if isinstance(entry, dict) else {"task": entry}
        [task] = self.ids(keys.get("task"))
        self.node.needs[task] = None
        return self.data(keys | {"task": task})

    def ids(self, value: Any) -> list[str]:
        if isinstance(value, (list, tuple)):
            return [name for part in value for name in self.ids(part)]
        operands = [it for ref in refs.inside(value) for it in ref._operands]
        found = [it.id for it in operands if isinstance(it, Node)]
        if not found and not isinstance(value, str):
            raise Mistake("expected a task", "pass the result of calling a task, or a task's id")
        return found or [value]

    def data(self, value: Any) -> Any:
        if isinstance(value, Ref):
            return self.text(value) if value._operation == "join" else self.whole(value)
        if isinstance(value, Task):
            advice = 'call it in the workflow; a hook is TASK.options(hook="failure")()'
            raise Mistake(f"task {value.__name__} is not a value", advice)
        if isinstance(value, Mapping):
            return {str(key): self.data(part) for key, part in value.items()}
        if isinstance(value, (list, tuple)):
            return [self.data(part) for part in value]
        if isinstance(value, datetime.timedelta):
            milliseconds = value // datetime.timedelta(milliseconds=1)
            return f"{milliseconds}ms" if milliseconds % 1000 else f"{milliseconds // 1000}s"
        return encode(value)[1]

    def whole(self, ref: Ref) -> str:
        """Write one expression. The task gets the files of the paths in it."""
        root = ref
        while root._operation in ("item", "attribute"):
            root = root._operands[0]
        has_files = any(kinds.contains(ref._kind, it) for it in ("Path", "library"))
        if root._operation == "result" and has_files:
            producer = self.producer(root)
            self.node.take(producer, RESULT, f"{INPUTS}/{producer.id}")
        return self.file(ref) if ref._operation == "file" else template(self.expression(ref))

    def file(self, ref: Ref) -> str:
        producer, path = ref._operands
        if "for_each" in producer.keys or "workflow" in producer.keys or set(path) & set("*?"):
            raise Mistake(f"{path!r} of {producer.id} is not one file or folder", "use `inputs`")
        self.node.take(producer, path, f"{INPUTS}/{producer.id}")
        return f"{INPUTS}/{producer.id}/{path}"

    def text(self, ref: Ref) -> str:
        """Write an f-string. A lone expression would keep its type, so it is made a string."""
        parts = []
        for part in ref._operands:
            if isinstance(part, Ref) and part._operation == "format":
                value, conversion, spec = part._operands
                if not (conversion or spec):
                    part = value
            parts.append(self.data(part))
        is_string = len(parts) > 1 or part._kind in ("str", "Path", "date")
        return "".join(parts) + ("" if is_string else template('""'))

    def producer(self, ref: Ref) -> Node:
        node: Node = ref._operands[0]
        return self.collect(ref, f"{node.id}_results", ref._kind) if node.is_map else node

    def expression(self, value: Any) -> str:
        if not isinstance(value, Ref):
            data = encode(value)[1]
            if isinstance(data, dict):
                pairs = (f"{quote(key)}: {self.expression(part)}" for key, part in data.items())
                return "{ " + ", ".join(pairs) + " }"
            if isinstance(data, list):
                return "[" + ", ".join(map(self.expression, data)) + "]"
            if isinstance(data, str):
                return quote(data)
            return "none" if data is None else dumps(data).decode()
        operation, operands = value._operation, value._operands
        if operation == "expression":
            for producer in operands[1:]:
                self.node.use(producer)
            return str(operands[0])
        if operation == "step" or operation == "result" and value._kind == "NoneType":
            advice = 'use `needs` to order tasks, and STEP.outputs["NAME"] to read an output'
            raise Mistake(f"task {operands[0].id} returns no value", operands[0].no_value or advice)
        if operation == "result":
            producer = self.producer(value)
            self.node.use(producer)
            producer.needs_output = True
            return f"{member('tasks', producer.id)}.outputs.result"
        if operation in ("item", "attribute"):
            return self.part(value)
        if operation == "operator":
            return self.operator(value)
        if operation == "not":
            return f"({self.expression(operands[0])} == false)"
        if operation == "join":
            return "(" + " ~ ".join(map(self.expression, operands)) + ")"
        if operation == "format" and not operands[1]:
            inner, _, spec = operands
            if not spec and inner._kind in ("str", "int", "date"):
                return f"({self.expression(inner)} | string)"
            if inner._kind in ("date", "datetime") and "%" in spec:
                return f"({self.expression(inner)} | date({quote(spec)}))"
        unsupported(value)

    def part(self, ref: Ref) -> str:
        owner, key = ref._operands
        kind = kinds.required(owner._kind)
        head = kinds.head(kind)
        if ref._operation == "attribute" and (head, key) == ("enum", "value"):
            return self.expression(owner)
        is_field = head == "any" or head == "class" and isinstance(key, str) and key in kind[2]
        if isinstance(key, slice) or not is_field and (ref._operation != "item" or head == "class"):
            unsupported(ref)
        if isinstance(key, str) or head == "dict" and type(key) is int:
            return member(self.expression(owner), str(key))
        return f"{self.expression(owner)}[{self.expression(key)}]"

    def operator(self, ref: Ref) -> str:
        symbol, *pair = ref._operands
        found = [kinds.required(refs.kind_of(it)) for it in pair]
        if found == ["date", "timedelta"] and symbol in "+-" and refs.is_constant(pair[1]):
            days = pair[1].days if symbol == "+" else -pair[1].days
            return f"({self.expression(pair[0])} | add_days({days}))"
        left, right = map(self.expression, pair)
        if symbol in refs.LOGIC.values():
            return f"({left} == true {'and' if symbol == '&' else 'or'} {right} == true)"
        is_text = sorted(map(str, found)) == ["any", "str"] and all(map(is_from_python, pair))
        if symbol in ("==", "!=") and is_text:
            # Python's "9" differs from 9 and from "09", but the cluster would convert the text.
            are_text = f"{left} is string and {right} is string"
            return f"(({left} | string == {right} | string and {are_text}) {symbol} true)"
        if symbol in refs.COMPARISONS.values():
            if found == ["any", "any"] and symbol not in ("==", "!="):
                advice = "they may be strings; compare them in a @task with annotated arguments"
                raise Mistake("cannot order two values that have no declared type", advice)
            for kind in found:
                if kind in INCOMPARABLE and "NoneType" not in found:
                    advice = "compare them in a @task that returns bool"
                    raise Mistake(f"a key cannot compare {describe(kind)} values", advice)
            if list(map(refs.kind_of, pair)) == ["str", "str"] and all(map(may_look_typed, pair)):
                return f"({left} | string {symbol} {right} | string)"
        elif ref._kind not in ("int", "float") or symbol in ("//", "%"):
            unsupported(ref)
        return f"({left} {symbol} {right})"
