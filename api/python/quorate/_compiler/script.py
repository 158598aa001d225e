"""Writes the script of a Python task.

The script is constant. Values from the run reach it as JSON in environment variables, or as files.
"""

from __future__ import annotations

import functools
import hashlib
import json
import re
from pathlib import Path
from typing import Any

from .. import _kinds as kinds
from .._api import Task
from .._base import INPUTS, RESULT, VALUE, is_plain
from .._types import ZONE, conform, describe
from .._values import encode
from ..context import _TIMES
from . import Mistake, refs
from .imports import Imports
from .node import Argument, Node
from .refs import Ref, member
from .source import Source
from .templates import Templates, escape, template

# A result up to this size is also an output. 10,000 items share 1 MiB of outputs.
OUTPUT_BYTES = 4096
ITEM_OUTPUT_BYTES = 64

# Each attempt has a new copy of the runtime, so it links to bytecode that the same user has cached.
# The test of `__name__` is for `multiprocessing`, whose child processes import the script.
SCRIPT = """\
{comment}import os, sys
sys.path.insert(0, os.environ['QUORATE_PROJECT_DIR'] + '/_quorate')
cache = os.path.expanduser('~/.cache/quorate/bytecode/{runtime}')
try:
    if os.lstat(cache).st_uid == os.geteuid():
        os.symlink(cache, sys.path[0] + '/quorate/__pycache__')
except OSError:
    pass
before, sys.dont_write_bytecode = sys.dont_write_bytecode, True
from quorate import _runtime as q
sys.dont_write_bytecode = before
q.cache_bytecode(cache)
q.start({file}, {roots})
read = lambda: q.arguments({arguments})
if __name__ == '__main__':
    q.run({function}, read{options})
"""


@functools.cache
def runtime_digest() -> str:
    """Give each release of the runtime its own cache."""
    package = Path(__file__).parents[1]
    files = sorted([*package.glob("_*.py"), *package.glob("_flow/*.py")])
    return hashlib.sha256(b"".join(file.read_bytes() for file in files)).hexdigest()[:12]


def literal(value: Any) -> str:
    """Write Python source that the cluster does not take for a template."""
    return ascii(value).replace("$", r"\x24").replace("{{", r"{\x7b")


def call(function: str, *constants: Any) -> str:
    return f"q.{function}({', '.join(map(literal, constants))})"


def if_succeeded(producer: Node, expression: str, otherwise: str) -> str:
    """Guard an expression on the outputs of a map, which look empty after a failure."""
    task = member("tasks", producer.id)
    value = expression.format(f"{task}.outputs")
    return f'({value} if {task}.state == "succeeded" else {otherwise})'


def is_text(value: Any) -> bool:
    """Whether a value comes from outside Python, so that only its receiver knows its type."""
    if not isinstance(value, Ref):
        return False
    if value._operation in ("item", "attribute"):
        return is_text(value._operands[0])
    return bool(value._operation == "expression" and value._kind == "any")


def called_flow(ref: Ref) -> Node | None:
    """Return the call of a flow, if this is its result and that has an exact form."""
    return next((it for it in ref._operands if isinstance(it, Node) and it.exact_result is ref), None)


class Script:
    def __init__(self, templates: Templates, has_rule: bool) -> None:
        self.templates, self.node = templates, templates.node
        # Whether the task can start although an upstream task has not succeeded.
        self.has_rule = has_rule
        self.env = {name: template(text) for name, text in _TIMES.items()}
        self.env[ZONE] = template('run.logical_time | date("VV")')
        self.items: Any = None
        self.arguments = [self.argument(argument) for argument in self.node.arguments]

    def text(self, source: Source, imports: Imports, secrets: list[str]) -> str:
        """Call this after all tasks are converted, because they decide how the result is used."""
        node = self.node
        options = {"returns": node.returns}
        if node.has_file:
            limit = ITEM_OUTPUT_BYTES if node.is_map else OUTPUT_BYTES
            options |= {"file": True, "limit": not node.needs_output and limit, "secrets": secrets}
        if node.is_copied:
            options |= {"copied": True}
        if node.is_flow:
            options |= {"flow": True, "secrets": secrets}
        extras = {"versions": imports.versions, "fixed": source.fixed}
        return SCRIPT.format(
            comment=node.digest and f"# Function {node.digest}\n",
            runtime=runtime_digest(),
            file=literal(source.path.name),
            roots=literal(imports.project_roots if imports.project() else imports.roots)
            + "".join(f", {key}={literal(it)}" for key, it in extras.items() if it),
            arguments=",".join(f"\n    {argument}" for argument in self.arguments),
            function=literal(node.function),
            options="".join(f", {key}={literal(it)}" for key, it in options.items() if it),
        )

    def argument(self, argument: Argument) -> str:
        self.name, self.label = argument.name, f"argument `{argument.name}` of {self.node.id}"
        if self.node.is_map and argument is self.node.arguments[0]:
            code = self.item(argument.value, argument.kind)
        else:
            code = self.value(argument.value, argument.kind)
        if argument.kind != "any":
            code = f"q.conform({code}, {literal(argument.kind)}, {literal(self.label)})"
        return f"**{{{literal(argument.name)}: {code}}}" if argument.is_keyword else code

    def variable(self, expression: str, kind: Any = "any") -> str:
        if re.search(r"(?<![\w.])secrets[.\[]", expression):
            advice = "list it in the task's `secrets`, and call context.secret() in the task"
            raise Mistake("a secret cannot be an argument", advice)
        # The name ends like the argument's, because the safeguards protect names such as `*_URL`.
        ending = re.sub("[^A-Z0-9]", "_", self.name.upper())
        name = f"ARG{len(self.env) - len(_TIMES)}_{ending}"
        text = f"{expression} | json"
        if not re.fullmatch(r"item|index|ds|params\.\w+", expression):
            # `json` would turn an undefined value into null. Printing the value fails the task.
            text = f"({text} if {expression} is defined else {expression})"
        self.env[name] = template(text)
        return call("variable", name) if kind == "any" else call("variable", name, kind, self.label)

    def check(self, given: Any, wanted: Any, label: str) -> None:
        if not kinds.may_fit(given, wanted):
            found = f"{label} is {describe(given)}"
            raise Mistake(f"{self.label} must be {describe(wanted)}, but {found}")

    def value(self, value: Any, wanted: Any = "any") -> str:
        """Write the Python expression for an argument."""
        if isinstance(value, Task):
            raise Mistake(f"task {value.__name__} is not a value", f"call it: {value.__name__}()")
        if isinstance(value, slice):
            return f"slice(*{self.value([value.start, value.stop, value.step])})"
        if refs.is_constant(value):
            value = conform(value, wanted, self.label)
            return literal(value) if is_plain(value) else call("decode", encode(value)[0])
        if isinstance(value, dict):
            parts = {key: self.value(it, kinds.part(wanted, key)) for key, it in value.items()}
            return "{" + ", ".join(f"{self.value(key)}: {it}" for key, it in parts.items()) + "}"
        if not isinstance(value, Ref):
            text = ", ".join(self.value(it, kinds.part(wanted, at)) for at, it in enumerate(value))
            return f"[{text}]" if isinstance(value, list) else f"({text},)"
        self.check(value._kind, wanted, value._label)
        producer = self.optional_producer(value) if "NoneType" in kinds.options(wanted) else None
        if producer is None:
            return self.placeholder(value, wanted)
        known = set(self.env)
        code = self.placeholder(value, wanted)
        succeeded = f'{member("tasks", producer.id)}.state == "succeeded"'
        for name in self.env.keys() - known:
            self.env[name] = self.env[name].removesuffix("}}") + f'if {succeeded} else "null" }}}}'
        return f"({code} if {self.variable(f'({succeeded})')} else None)"

    def optional_producer(self, ref: Ref) -> Node | None:
        """Return the task behind a value, if the workflow goes on without its success."""
        while ref._operation in ("item", "attribute"):
            ref = ref._operands[0]
        if ref._operation == "expression" and ref._kind != "any":
            return None
        node = next((it for it in ref._operands if isinstance(it, Node)), None)
        keys = node.keys if node else {}
        goes_on = self.has_rule or keys.get("continue_on_failure") or keys.get("disabled")
        return node if goes_on else None

    def placeholder(self, ref: Ref, wanted: Any) -> str:
        operation, operands = ref._operation, ref._operands
        if flow := called_flow(ref):
            self.node.use(flow)
            text = self.variable(f"{member('tasks', flow.id)}.outputs.exact")
            return f"q.flow_result({literal(flow.id)}, {text})"
        if operation in ("expression", "step") or is_text(ref):
            kind = wanted if is_text(ref) else ref._kind
            return self.variable(self.templates.expression(ref), kind)
        if operation == "result":
            return self.result(ref)
        if operation == "file":
            return call("artifact", self.templates.file(ref))
        if operation == "join":
            return "(" + " + ".join(map(self.value, operands)) + ")"
        if operation == "format":
            convert = refs.CONVERSIONS[operands[1]].__name__ if operands[1] else ""
            return f"format({convert}({self.value(operands[0])}), {self.value(operands[2])})"
        if any(map(is_text, operands)):
            if ref._kind == "bool":
                return self.variable(self.templates.expression(ref), "bool")
            advice = "pass it to an annotated argument, and compute inside the task"
            raise Mistake(f"cannot compute with {ref._label}, which has no declared type", advice)
        if operation == "operator":
            return f"({self.value(operands[1])} {operands[0]} {self.value(operands[2])})"
        if operation == "attribute":
            return f"{self.value(operands[0])}.{operands[1]}"
        forms = {"item": "{}[{}]", "call": "{}(*{}, **{})", "not": "(not {})"}
        return forms[operation].format(*map(self.value, operands))

    def result(self, ref: Ref) -> str:
        [producer] = ref._operands
        self.node.use(producer)
        if producer.has_file:
            self.node.take(producer, RESULT, f"{INPUTS}/{producer.id}")
        if producer.is_map:
            count = self.variable(if_succeeded(producer, "{} | length", "none"))
            return f"q.gather({literal(producer.id)}, {count}, {producer.has_file})"
        if producer.has_file:
            return call("result", producer.id)
        if ref._kind == "NoneType":
            return "None"
        return self.variable(self.templates.expression(ref), ref._kind)

    def item(self, items: Any, wanted: Any) -> str:
        """Choose the items of `for_each`, and write the expression for one of them."""
        kind = refs.kind_of(items)
        if kinds.head(kind) not in (*kinds.LISTS, "any"):
            raise Mistake(f"map needs a list or a tuple, not {describe(kind)}")
        if refs.is_constant(items):
            values = [conform(value, wanted, self.label) for value in items]
            if is_plain(values, ("list", ("union", "str", "int"))):
                self.items = escape(values)
                return self.variable("item")
            self.items = escape([json.dumps(encode(value)[0]) for value in values])
            return f"q.decode(q.loads({self.variable('item')}.encode()))"
        if isinstance(items, Ref):
            self.check(kinds.part(kind), wanted, f"an item of {items._label}")
            needs_types = called_flow(items) and kinds.contains(kind, "any")
            if items._operation == "expression" and not needs_types or is_text(items):
                self.items = template(self.templates.expression(items))
                return self.variable("item", wanted if kind == "any" else kinds.part(kind))
        if isinstance(items, Ref) and items._operation == "result" and kind != ("list", "NoneType"):
            producer = items._operands[0]
        else:
            label = self.node.id + "_items"
            producer = self.templates.collect(items, label, ("sequence", wanted))
        return self.item_of(producer)

    def item_of(self, producer: Node) -> str:
        path = f"{RESULT}/{{{template('index')},{VALUE}}}"
        self.node.take(producer, path, f"{INPUTS}/{producer.id}")
        outputs, index = f"{member('tasks', producer.id)}.outputs", self.variable("index")
        if producer.is_map:
            error = refs.quote(f"no results of {producer.id}")
            self.items = template(if_succeeded(producer, "range({} | length) | list", error))
            return f"q.result({literal(producer.id + '/')} + str({index}))"
        if producer.returns == "any" or kinds.head(producer.returns) == "sequence":
            inner = kinds.part(producer.returns)
            producer.returns = ("union", ("list", inner), ("tuple", inner))
        # The items only label the tasks. With `["result"]`, a repair does not require that output.
        self.items = template(f'{outputs}["result"] | default(range({outputs}.length) | list)')
        return f"q.result({literal(producer.id)}, {index})"
