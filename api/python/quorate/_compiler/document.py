"""Builds the keys of the workflow file from the recorded tasks."""

from __future__ import annotations

import inspect
import os
from typing import Any

from ..context import _prefix
from . import Mistake, at_line, flows, intervals
from .emit import Keys
from .graph import Graph
from .imports import Imports
from .node import Argument, Node
from .refs import Ref
from .script import Script
from .templates import Templates, escape

MAP_KEYS = ("max_parallel", "fail_fast")

# A task that only passes a value on imports the workflow file too, so it needs the same Python.
ENVIRONMENT_KEYS = ("python", "shell", "path", "environment", "runs_on", "group", "user")


def build(graph: Graph, imports: Imports) -> Keys:
    with at_line(graph.first_line):
        return Document(graph, imports).build()


def as_list(value: Any) -> list[Any]:
    return [] if value is None else list(value) if isinstance(value, (list, tuple)) else [value]


def as_dict(keys: Keys, key: str) -> dict[str, Any]:
    value = keys.get(key, {})
    if not isinstance(value, dict):
        raise Mistake(f"`{key}` must be a dict", line=keys.lines.get(key))
    return value


def refuse_keys(node: Node, names: tuple[str, ...], owner: str, advice: str) -> None:
    for key in names:
        if key in node.keys:
            raise Mistake(f"{owner} cannot have `{key}`", advice, node.lines[key])


def check_edition(workflow: Node) -> None:
    if (edition := workflow.keys.get("edition")) in (1, 2):
        advice = (
            "remove `edition`; `quorate apply` then prints the keys that keep the stored "
            'workflow\'s meaning, usually order="dag"'
        )
        message = f"edition {edition} is no longer supported"
        raise Mistake(message, advice, workflow.lines["edition"])


def secret_variables(keys: Keys) -> list[str]:
    named = keys.get("connections")
    connections = list(named) if isinstance(named, dict) else as_list(named)
    connections += ["QUORATE_CONNECTION"] if "connection" in keys else []
    env = [name for name, value in as_dict(keys, "env").items() if " secrets." in str(value)]
    passwords = [f"{_prefix(str(name))}_PASSWORD" for name in connections]
    return [*as_list(keys.get("secrets")), *env, *passwords]


class Document:
    def __init__(self, graph: Graph, imports: Imports) -> None:
        self.graph, self.imports = graph, imports
        self.tasks: list[Keys] = []
        self.hooks: dict[str, Any] = {}
        self.scripts: list[tuple[Keys, Script]] = []
        self.collectors: dict[str, Node] = {}
        # The tasks that a sequence passes over if they are skipped.
        self.optional: set[str] = set()

    def build(self) -> Keys:
        graph, workflow = self.graph, self.graph.workflow
        given = {key: value for key, value in graph.settings.items() if value is not None}
        lines = dict.fromkeys(given, graph.first_line)
        lines |= {key: graph.source.line_of(key, line) for key, line in workflow.lines.items()}
        node = Node("", graph.first_line, given, lines)
        refuse_keys(node, ("tasks", "run"), "a Python workflow", "remove the key")
        check_edition(node)
        templates = self.templates(node)
        top = self.top = Keys(node.line, lines)
        top.update(name=workflow.__name__, order="sequential")
        if workflow.__doc__:
            top["description"] = inspect.cleandoc(workflow.__doc__).split("\n\n")[0]
        top.update(self.convert(templates))
        listed = as_list(top.get("files"))
        implied = self.imports.files
        if project := self.imports.project():
            # A file that is named would be shipped even if it is ignored.
            implied = implied - self.imports.single | project
        top["files"] = list(dict.fromkeys(sorted(implied) + listed))
        graph.unlisted = sorted(implied - {os.path.normpath(str(it)) for it in listed})
        params = templates.data(graph.params)
        for name, more in as_dict(top, "params").items():
            if name not in params or not isinstance(more, dict):
                advice = 'declare it as an argument; `params` adds keys: {"rows": {"min": 1}}'
                raise Mistake(f"`params` cannot declare `{name}`", advice, lines["params"])
            params[name] |= more
        self.hooks.update(as_dict(top, "hooks"))
        for task in graph.nodes:
            self.add(task)
        outputs = as_dict(top, "outputs") | self.outputs(templates)
        for keys, script in self.scripts:
            secrets = secret_variables(top) + secret_variables(keys)
            keys["run"] = script.text(graph.source, self.imports, secrets)
            if script.node.has_file:
                keys["artifacts"] = [*as_list(keys.get("artifacts")), script.node.artifact]
        parts = {"params": params, "hooks": self.hooks, "tasks": self.tasks, "outputs": outputs}
        top.update({key: part for key, part in parts.items() if part})
        return top

    def outputs(self, templates: Templates) -> dict[str, Any]:
        result = self.graph.result
        if result is None or isinstance(result, Ref) and result._kind == "NoneType":
            return {}
        values = result if isinstance(result, dict) else {"result": result}
        return {
            name: templates.data(value if isinstance(value, Ref) else escape(value))
            for name, value in values.items()
        }

    def templates(self, node: Node) -> Templates:
        def collect(value: Any, name: str, kind: Any) -> Node:
            """Add a task whose result is `value`."""
            if name not in self.collectors:
                is_result = isinstance(value, Ref) and value._operation == "result"
                model = value._operands[0] if is_result else node
                keys = {key: it for key, it in model.keys.items() if key in ENVIRONMENT_KEYS}
                added = Node(self.graph.unused_id(name), node.line, keys, model.lines, returns=kind)
                added.function = "quorate._runtime:identity"
                added.arguments = [Argument("items", value, kind)]
                self.collectors[name] = added
                self.add(added)
            return self.collectors[name]

        return Templates(node, collect)

    def convert(self, templates: Templates) -> Keys:
        node = templates.node
        keys = Keys(node.line, node.lines)
        for key, value in node.keys.items():
            with at_line(node.lines[key]):
                keys[key] = templates.key(key, value)
        return keys

    def add(self, node: Node) -> None:
        templates, keys = self.templates(node), Keys(node.line, node.lines)
        keys.update({"id": node.id, **self.convert(templates)})
        if node.function:
            with at_line(node.line):
                self.add_script(keys, templates)
        if node.inputs:
            keys["inputs"] = keys.get("inputs", []) + node.inputs
        if hook := keys.pop("hook", None):
            if hook in self.hooks:
                raise Mistake(f"the workflow already has a `{hook}` hook", line=node.line)
            del keys["id"]
            self.hooks[hook] = keys
            return
        # In a sequence, `needs` would replace the dependency on the previous task.
        if node.needs and ("needs" in keys or self.top.get("order") != "sequential"):
            keys["needs"] = list(dict.fromkeys([*keys.get("needs", []), *node.needs]))
        if node.function:
            keys["typed_outputs"] = True
        self.require_values(node, keys)
        self.tasks.append(keys)

    def require_values(self, node: Node, keys: Keys) -> None:
        """Skip a task whose argument comes from a skipped task, as a DAG does."""
        missable = [it for it in node.needs if it in self.optional]
        # Such a task decides for itself what to do without the value.
        has_rule = "trigger_rule" in keys or isinstance(node.keys.get("when"), str)
        if missable and "needs" not in keys and not has_rule:
            keys["requires"] = [*as_list(keys.get("requires")), {"tasks": missable}]
        if missable or "when" in keys:
            self.optional.add(node.id)

    def add_script(self, keys: Keys, templates: Templates) -> None:
        node = templates.node
        advice = "use step() for a script, and TASK.map(items) for a loop"
        refuse_keys(node, ("run", "capture", "for_each"), "a Python task", advice)
        if str(keys.get("workdir", self.top.get("workdir"))).startswith("/"):
            message = "a Python task cannot have an absolute `workdir`, which attempts would share"
            raise Mistake(message, "call os.chdir() in the task", node.lines.get("workdir"))
        rules = {*keys, *as_dict(self.top, "defaults")} & {"trigger_rule", "when", "hook"}
        script = Script(templates, has_rule=bool(rules))
        loop = {key: keys.pop(key) for key in MAP_KEYS if key in keys}
        if node.is_map:
            keys["for_each"] = {"items": script.items, **loop}
        keys["env"] = as_dict(keys, "env") | script.env | intervals.variables(node)
        keys["env"] |= flows.variables(node.inner, self.graph.source.root)
        keys.setdefault("shell", "python")
        self.scripts.append((keys, script))
