"""Seeded random DAGs. `draw` needs no Airflow; DAG files import a copy of this module to `build`."""

from __future__ import annotations

import importlib
import json
import random
from contextlib import nullcontext
from dataclasses import dataclass, field
from typing import Any

Version = tuple[int, ...]

RULES = {
    "all_success": 22,
    "all_done": 7,
    "none_failed": 6,
    "none_failed_min_one_success": 4,
    "one_success": 2,
    "one_failed": 2,
    "one_done": 1,
    "all_failed": 1,
    "none_skipped": 2,
    "all_skipped": 1,
    "all_done_min_one_success": 2,
    "always": 1,
}
KINDS = {"plain": 10, "empty": 1, "branch": 2, "circuit": 1, "near_circuit": 1}
RESULTS = {"value": 14, "none": 1, "fail": 3, "skip": 2}


@dataclass
class Mapping:
    """Each input is the id of a task, or the length of a literal list."""

    how: str
    inputs: list[str | int]

    @property
    def sources(self) -> list[str]:
        return [it for it in self.inputs if isinstance(it, str)]


@dataclass
class Node:
    id: str
    parents: set[str]
    kind: str
    rule: str
    # By map index, repeating.
    results: list[str]
    # The length of the list that the task returns.
    size: int
    role: str = ""
    fails_run: bool = False
    mapping: Mapping | None = None
    # The answers of a branch or short circuit, by map index.
    choices: list[list[str]] = field(default_factory=list)

    @property
    def in_mapped_group(self) -> bool:
        return self.id.startswith("each.")


def draw(seed: int, version: Version) -> dict[str, Node]:
    """Returns 4 to 8 tasks in topological order."""
    dice = random.Random(seed)
    count = dice.randint(4, 8)
    group, first = dice.choice(["", "", "", "box.", "each."]), dice.randint(1, count - 2)
    members = range(first, first + dice.randint(2, 3))
    setup = dice.randint(0, count - 3) if dice.random() < 0.25 else None
    teardown = None if setup is None else dice.randint(setup + 2, count)
    nodes: list[Node] = []
    for at in range(count):
        node = _draw_node(dice, f"{group if at in members else ''}t{at}", nodes)
        if at == setup:
            node.role, node.kind = "setup", "plain"
        if setup is not None and at == teardown:
            node.role, node.kind, node.rule = "teardown", "plain", "all_done_setup_success"
            node.parents.add(nodes[setup].id)
            node.fails_run = dice.random() < 0.3
        if node.in_mapped_group:
            node.mapping = nodes[-1].mapping if at > first else _draw_mapping(dice, nodes, ["one"])
        elif node.kind == "plain" and not node.role and dice.random() < 0.25:
            ways = ["one", "one", "one", "map", "kwargs", "product", "zip", "fill", "concat"]
            node.mapping = _draw_mapping(dice, nodes, ways)
        follows_member = node.in_mapped_group and any("." in it for it in node.parents)
        if node.mapping and not follows_member:
            node.parents.update(node.mapping.sources)
        # Airflow itself rejects these.
        if (
            (setup is not None and at > setup and nodes[setup].id in node.parents and not node.role)
            or (node.rule == "always" and node.mapping)
            or (node.rule == "all_done_min_one_success" and version < (3, 1))
        ):
            node.rule = "all_success"
        nodes.append(node)
    for node in nodes:
        children = [it.id for it in nodes if node.id in it.parents]
        node.choices = [[it for it in children if dice.random() < 0.5] for _ in range(3)]
    return {it.id: it for it in nodes}


def _draw_node(dice: random.Random, name: str, earlier: list[Node]) -> Node:
    def pick(weights: dict[str, int]) -> str:
        return dice.choices(list(weights), list(weights.values()))[0]

    near = [it.id for it in earlier[-4:]]
    parents = set(dice.sample(near, min(len(near), dice.choice([0, 1, 1, 1, 1, 2, 2, 3]))))
    if "." in name and "." in earlier[-1].id and dice.random() < 0.7:
        parents = {earlier[-1].id}
    results = [pick(RESULTS) for _ in range(3)]
    return Node(name, parents, pick(KINDS), pick(RULES), results, dice.choice([0, 1, 2, 2, 2, 3]))


def _draw_mapping(dice: random.Random, earlier: list[Node], ways: list[str]) -> Mapping:
    how = dice.choice(ways)
    sources = [it.id for it in earlier if it.kind == "plain" and not it.in_mapped_group]
    if not sources or dice.random() < 0.25:
        return Mapping("kwargs" if how == "kwargs" else "one", [dice.choice([0, 2, 2, 2, 3])])
    inputs: list[str | int] = [dice.choice(sources)]
    if how in ("product", "zip", "fill", "concat"):
        inputs.append(2 if how == "product" else dice.choice(sources))
    return Mapping(how, inputs)


def build(seed: int, version: Version) -> Any:
    sdk = importlib.import_module("airflow.sdk")
    nodes = draw(seed, version)
    members = [it for it in nodes.values() if "." in it.id]
    made: dict[str, Any] = {}

    def each(x: object) -> None:
        for member in members:
            made[member.id] = _add(member, made, x)

    with sdk.DAG(f"seed_{seed}") as dag:
        box = sdk.TaskGroup("box") if members and not members[0].in_mapped_group else None
        for node in nodes.values():
            if not node.in_mapped_group:
                with box if box and node in members else nullcontext():
                    made[node.id] = _add(node, made, None)
            elif node.mapping and node is members[0]:
                _expand(sdk.task_group(each), node.mapping, made)
    for node in nodes.values():
        assert made[node.id].upstream_task_ids == node.parents, node
    return dag


def _add(node: Node, made: dict[str, Any], item: object) -> Any:
    task = importlib.import_module("airflow.sdk").task
    options: dict[str, Any] = {"task_id": node.id.split(".")[-1], "trigger_rule": node.rule}
    if node.kind == "empty":
        module = importlib.import_module("airflow.providers.standard.operators.empty")
        operator = module.EmptyOperator(**options)
    else:
        if node.kind == "near_circuit":
            options["ignore_downstream_trigger_rules"] = False
        decorator = {"plain": task, "branch": task.branch}.get(node.kind, task.short_circuit)
        call = decorator(**options)(_work(node))
        # Under the other rules, the values that exist at the start can depend on timing.
        reads = sorted(node.parents) if node.rule in ("all_success", "all_done") else []
        seen = [made[it].output for it in reads if made[it].operator_name == "@task"]
        if node.mapping and not node.in_mapped_group:
            operator = _expand(call, node.mapping, made).operator
        else:
            # Reading the group's item would add an edge from its source.
            has_item = node.mapping and node.parents.issuperset(node.mapping.sources)
            operator = call(x=item if has_item else None, seen=seen).operator
    if node.role == "setup":
        operator.as_setup()
    if node.role == "teardown":
        operator.as_teardown(on_failure_fail_dagrun=node.fails_run)
    operator.set_upstream([made[it] for it in sorted(node.parents - operator.upstream_task_ids)])
    return operator


def _expand(call: Any, mapping: Mapping, made: dict[str, Any]) -> Any:
    inputs: list[Any] = [
        made[it].output if isinstance(it, str) else [*range(it)] for it in mapping.inputs
    ]
    one, other = inputs[0], inputs[-1]
    if mapping.how == "kwargs":
        as_kwargs = one.map(lambda it: {"x": it}) if mapping.sources else [{"x": it} for it in one]
        return call.expand_kwargs(as_kwargs)
    if mapping.how == "product":
        return call.expand(x=one, y=other)
    if mapping.how == "map":
        one = one.map(lambda it: ["mapped", it])
    if mapping.how in ("zip", "fill"):
        one = one.zip(other, fillvalue="gap") if mapping.how == "fill" else one.zip(other)
    return call.expand(x=one.concat(other) if mapping.how == "concat" else one)


def _work(node: Node) -> Any:
    def work(x: object = None, y: object = None, seen: object = None, **context: Any) -> object:
        index = context["ti"].map_index
        line = json.dumps([node.id, index, x, y, seen], default=list)
        with open(context["dag_run"].conf["ledger"], "a") as ledger:
            ledger.write(line + "\n")
        result = node.results[index % 3]
        if result == "fail":
            raise ValueError("planned failure")
        if result == "skip":
            raise importlib.import_module("airflow.exceptions").AirflowSkipException
        if node.kind != "plain":
            chosen = node.choices[index % 3]
            return chosen if node.kind == "branch" else bool(chosen)
        return None if result == "none" else [f"{node.id}/{index}/{at}" for at in range(node.size)]

    return work
