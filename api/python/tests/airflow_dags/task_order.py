"""Searches for an order of tasks in which Airflow would reach given states.

Airflow's result can depend on which task finishes first, and `dag.test()` tries only one order.
This model of its scheduler only proposes another order. `replay.py` then runs the real `dag.test()`
in that order, so a mistake here can fail a test but cannot pass one.
"""

from __future__ import annotations

import itertools
import math
from collections.abc import Iterable, Iterator

from .random_dags import Node, Version

Instance = tuple[str, int]
States = dict[Instance, str]

WAIT, RUN = "waiting", "scheduled"
OK, FAILED, SKIPPED, BLOCKED = "success", "failed", "skipped", "upstream_failed"
_EARLY_RULES = ("one_success", "one_failed", "one_done")


def verdict(rule: str, states: list[str]) -> str:
    found = set(states)
    done, bad = not found & {WAIT, RUN}, found & {FAILED, BLOCKED}
    only_skips = found <= {SKIPPED}
    cases: dict[str, list[tuple[object, str]]] = {
        "all_success": [(bad, BLOCKED), (SKIPPED in found, SKIPPED)],
        "all_failed": [(found & {OK, SKIPPED}, SKIPPED)],
        "all_skipped": [(bad or OK in found, SKIPPED)],
        "none_failed": [(bad, BLOCKED)],
        "none_skipped": [(SKIPPED in found, SKIPPED)],
        "none_failed_min_one_success": [(bad, BLOCKED), (only_skips, SKIPPED)],
        "all_done_min_one_success": [
            (SKIPPED in found, SKIPPED),
            (done and OK not in found, BLOCKED),
        ],
        "one_success": [(OK in found, RUN), (only_skips, SKIPPED), (done, BLOCKED)],
        "one_failed": [(bad, RUN), (done, SKIPPED)],
        "one_done": [(found & {OK, FAILED}, RUN), (done, SKIPPED)],
    }
    return next((state for holds, state in cases.get(rule, []) if holds), RUN if done else WAIT)


def fold(nodes: dict[str, Node], states: States) -> States:
    """Airflow creates the instances of a literal list or a group even if none can ever start."""
    folded = {}
    for name in {name for name, _ in states}:
        node = nodes[name]
        own = {it: state for it, state in states.items() if it[0] == name}
        found = set(own.values())
        is_early = node.in_mapped_group or (node.mapping and not node.mapping.sources)
        never_ran = is_early and found in ({SKIPPED}, {BLOCKED})
        folded.update({(name, -1): found.pop()} if never_ran else own)
    return folded


class Scheduler:
    def __init__(self, nodes: dict[str, Node], version: Version) -> None:
        self.nodes, self.is_new = nodes, version >= (3, 2)
        self.above: dict[str, set[str]] = {}
        for it in nodes.values():
            self.above[it.id] = it.parents.union(*(self.above[up] for up in it.parents))

    def find_order(self, target: States, ran: set[Instance]) -> list[list[Instance]] | None:
        """Returns the instances that finish after each pass of the scheduler."""
        seen = set()

        def search(before: States, left: frozenset[Instance]) -> list[list[Instance]] | None:
            key = (frozenset(before.items()), left)
            if key in seen:
                return None
            seen.add(key)
            states = self.run_pass(before)
            if not {WAIT, RUN} & set(states.values()):
                return [] if not left and fold(self.nodes, states) == target else None
            ready = sorted(it for it, state in states.items() if state == RUN)
            empty = [it for it in ready if self.nodes[it[0]].kind == "empty"]
            # Only durations vary: a task that was scheduled also runs.
            if not left.issuperset(set(ready) - set(empty)):
                return None
            for batch in self._batches([it for it in ready if it not in empty]):
                rest = search(self.finish(states, empty + batch), left.difference(batch))
                if rest is not None:
                    return [empty + batch, *rest]
            return None

        return search(self.start(), frozenset(ran))

    def _batches(self, ready: list[Instance]) -> Iterator[list[Instance]]:
        """Items that behave alike finish together, which keeps the search small."""
        alike: dict[Instance, list[Instance]] = {}
        for name, index in ready:
            alike.setdefault((name, index % 3), []).append((name, index))
        for size in range(len(alike), -1, -1):
            for chosen in itertools.combinations(alike.values(), size):
                yield list(itertools.chain(*chosen))

    def start(self) -> States:
        states = {}
        for it in self.nodes.values():
            count = self._length(it, {}) if it.mapping and not it.mapping.sources else 0
            states.update({(it.id, index): WAIT for index in range(count or 0) or [-1]})
        return states

    def run_pass(self, before: States) -> States:
        states = dict(before)
        pending = sorted(it for it, state in before.items() if state == WAIT)
        for name, index in pending:
            node = self.nodes[name]
            # A pass sees new instances, but not the states that it has set.
            view = {it: before.get(it, WAIT) for it in states}
            state = self._decide(node, index, view, states)
            if state == RUN and node.mapping and index < 0:
                count = self._length(node, states)
                if count:
                    del states[name, index]
                    states.update({(name, at): WAIT for at in range(count)})
                    pending += [(name, at) for at in range(count)]
                    continue
                state = BLOCKED if count is None else SKIPPED
            states[name, index] = state
        return states

    def finish(self, before: States, batch: list[Instance]) -> States:
        states = {**before, **{it: self.result(*it) for it in batch}}
        for name, index in batch:
            for other in self.skips(name, index) if index < 0 else ():
                state = states.get((other, -1))
                if state and not (self.is_new and state in (OK, FAILED, RUN)):
                    states[other, -1] = SKIPPED
        return states

    def result(self, name: str, index: int) -> str:
        node = self.nodes[name]
        result = "value" if node.kind == "empty" else node.results[index % 3]
        is_source = any(it.mapping and name in it.mapping.sources for it in self.nodes.values())
        if result == "none" and is_source and index < 0:
            return FAILED
        return {"fail": FAILED, "skip": SKIPPED}.get(result, OK)

    def skips(self, name: str, index: int) -> list[str]:
        node = self.nodes[name]
        chosen = set(node.choices[index % 3])
        if node.kind in ("plain", "empty") or self.result(name, index) != OK:
            return []
        below = [it for it in self.nodes.values() if name in self.above[it.id]]
        below = [it for it in below if node.kind == "circuit" or name in it.parents]
        if node.kind == "branch":
            return [it.id for it in below if not chosen & {it.id, *self.above[it.id]}]
        return [it.id for it in below if not chosen and it.role != "teardown"]

    def _decide(self, node: Node, index: int, view: States, live: States) -> str:
        at = -1 if self.is_new else index
        if any(view.get((it, at)) == OK and node.id in self.skips(it, at) for it in node.parents):
            return SKIPPED
        state = self._rule(node, index, view) if node.parents and node.rule != "always" else RUN
        sources = node.mapping.sources if node.mapping else []
        inputs = verdict("all_success", [live.get((it, -1), OK) for it in sources])
        return inputs if inputs in (SKIPPED, BLOCKED) and state != BLOCKED else state

    def _rule(self, node: Node, index: int, view: States) -> str:
        sees_all = node.rule in _EARLY_RULES
        if self.is_new:
            sees_all = index < 0 and (sees_all or node.rule == "none_failed_min_one_success")
        is_paired = node.in_mapped_group and not sees_all

        def of(names: Iterable[str]) -> list[str]:
            return [
                state
                for (name, at), state in view.items()
                if name in names
                and (at in (-1, index) or not (is_paired and self.nodes[name].in_mapped_group))
            ]

        state = verdict(node.rule, of(node.parents))
        setups = {it for it in self.above[node.id] if self.nodes[it].role == "setup"}
        if node.role == "teardown":
            if state == RUN and of(setups):
                state = verdict("one_success", of(setups))
            scope = [it for it in self.above[node.id] if setups & self.above[it]]
            return verdict("all_done", of(scope)) if state == RUN and self.is_new else state
        teardowns = [it.id for it in self.nodes.values() if it.role == "teardown"]
        if all(node.id in self.above[it] for it in teardowns):
            prepared = verdict("all_success", of(setups - node.parents))
            if prepared in (SKIPPED, BLOCKED) or state == RUN:
                return prepared
        return state

    def _length(self, node: Node, states: States) -> int | None:
        assert node.mapping
        lengths = []
        for it in node.mapping.inputs:
            if isinstance(it, int):
                lengths.append(it)
                continue
            source = self.nodes[it]
            own = {at: state for (name, at), state in states.items() if name == it}
            if {WAIT, RUN} & set(own.values()):
                return None
            values = sum(own[at] == OK and source.results[at % 3] == "value" for at in own)
            lengths.append(values if source.mapping else source.size)
        combined = {"zip": min(lengths), "fill": max(lengths), "concat": sum(lengths)}
        return combined.get(node.mapping.how, math.prod(lengths))
