"""The conditions under which a task starts: its trigger rule, its setups and its mapped inputs."""

from __future__ import annotations

from dataclasses import dataclass

from .graph import Graph, inherits, is_empty, operator_class
from .mapping import Loops
from .report import Keys, Report

# These can be met while some upstream tasks are unfinished.
EARLY_RULES = ("one_success", "one_failed", "one_done")
# These end a task as `upstream_failed` at the first failure.
STRICT_RULES = ("all_success", "none_failed", "none_failed_min_one_success")
TEARDOWN_RULE = "all_done_setup_success"
# These never skip or fail a task while one of its upstream tasks is unfinished.
_PATIENT_RULES = (*EARLY_RULES, "all_done", "always", TEARDOWN_RULE)
_OTHER_RULES = ("all_done", "all_failed", "all_skipped", "none_skipped", "always")
_RULES = {*EARLY_RULES, *STRICT_RULES, *_OTHER_RULES, TEARDOWN_RULE, "all_done_min_one_success"}

Requirement = tuple[str, set[str]]


@dataclass
class Conditions:
    graph: Graph
    loops: Loops
    report: Report

    def keys(self, name: str) -> Keys:
        graph = self.graph
        rule, parents = graph.rules[name], graph.parents[name]
        if rule not in _RULES:
            problem = f"has the trigger rule `{rule}`, which Quorate does not know"
            self.report.refuse(graph.tasks[name], problem, "use another rule")
        if not parents:
            return {}
        self._check_mapped_rule(name)
        keys: Keys = {"needs": sorted(parents)}
        if rule != "all_success":
            keys["trigger_rule"] = "all_done" if rule == TEARDOWN_RULE else rule
        if self._never_expands(name):
            keys.update(trigger_rule="always", when="false")
        if rule == TEARDOWN_RULE and parents & graph.setups:
            keys["teardown_of"] = sorted(parents & graph.setups)
        required = self.requirements(name)
        if required:
            keys["requires"] = [{"tasks": sorted(tasks), "rule": it} for it, tasks in required]
        if any(it in self.loops for it in self.watched(name)):
            keys["count_items"] = True
        return keys

    def watched(self, name: str) -> set[str]:
        return self.graph.parents[name].union(*(tasks for _, tasks in self.requirements(name)))

    def paired(self, name: str) -> set[str]:
        """The tasks of the same mapped group, of which each item sees only its own index."""
        graph, group = self.graph, self.loops[name].group
        is_direct_member = graph.tasks[name].task_group.group_id == group
        sees_all = graph.version < (3, 3) and is_direct_member and graph.rules[name] in EARLY_RULES
        if sees_all or self._never_expands(name):
            return set()
        return self._members(name, self.watched(name))

    def requirements(self, name: str) -> list[Requirement]:
        """What Airflow checks besides the trigger rule."""
        found = [
            *self._inputs(name),
            ("all_success", self._indirect_setups(name)),
            ("all_done", self._teardown_scope(name)),
        ]
        if self._never_expands(name):
            for root in self._roots(name):
                found += self._gates(root)
        return [it for at, it in enumerate(found) if it[1] and it not in found[:at]]

    def _members(self, name: str, tasks: set[str]) -> set[str]:
        group = self.loops[name].group
        return {it for it in tasks if group and it in self.loops and self.loops[it].group == group}

    def _roots(self, name: str) -> list[str]:
        """The earlier tasks of a mapped group that have a parent outside it."""
        members = self._members(name, self.graph.ancestors[name])
        return sorted(it for it in members if self.graph.parents[it] - members)

    def _never_expands(self, name: str) -> bool:
        """Before 3.3, Airflow looks for a success at the map index -1, which no item has."""
        graph = self.graph
        if graph.version >= (3, 3) or graph.rules[name] != "none_failed_min_one_success":
            return False
        if name not in self.loops or not self.loops[name].sources:
            return False
        members, roots = self._members(name, graph.ancestors[name]), self._roots(name)
        return (
            graph.parents[name] <= members
            and len(roots) == 1
            and all(graph.rules[it] in STRICT_RULES for it in members.difference(roots))
        )

    def _indirect_setups(self, name: str) -> set[str]:
        """A setup covers the tasks before its teardowns, or all later tasks if it has none."""
        graph = self.graph
        if name in graph.teardowns or graph.rules[name] == "always":
            return set()
        found = set()
        for setup in (graph.ancestors[name] & graph.setups) - graph.parents[name]:
            teardowns = graph.children[setup] & graph.teardowns
            if not teardowns or teardowns & graph.descendants[name]:
                found.add(setup)
        return found

    def _teardown_scope(self, name: str) -> set[str]:
        """Since Airflow 3.2, a teardown waits for all tasks between it and its setups."""
        graph = self.graph
        if name not in graph.teardowns or graph.version < (3, 2):
            return set()
        setups = graph.parents[name] & graph.setups
        indirect = graph.ancestors[name] - graph.parents[name]
        return {it for it in indirect if graph.ancestors[it] & setups}

    def _inputs(self, name: str) -> list[Requirement]:
        """A plain source of a mapping must have succeeded, and a mapped one must have expanded."""
        graph = self.graph
        sources = self.loops[name].sources if name in self.loops else set()
        if graph.rules[name] == "all_success":
            sources = sources - graph.parents[name]
        mapped = {it for it in sources if it in self.loops}
        found = [("all_success", sources - mapped), ("all_done", mapped)]
        for source in sorted(mapped):
            if not self.loops[source].expands_early:
                found += self._gates(source)
        return found

    def _gates(self, name: str) -> list[Requirement]:
        """All conditions that can stop a loop from expanding."""
        rule, parents = self.graph.rules[name], self.graph.parents[name]
        if rule == TEARDOWN_RULE:
            rule, parents = "one_success", parents & self.graph.setups
        return [*self.requirements(name), *([] if rule == "always" else [(rule, parents)])]

    def _check_mapped_rule(self, name: str) -> None:
        """Refuses the rules that Airflow applies to a task before its items exist."""
        graph, loop = self.graph, self.loops.get(name)
        if loop is None or not loop.sources:
            return
        rule, parents = graph.rules[name], graph.parents[name]
        members = self._members(name, parents)
        fix = "use `all_success`, `all_done` or `none_failed`"
        if self._never_expands(name):
            problem = f"never runs, because this Airflow release skips `{rule}` in a mapped group"
            self.report.warn("airflow-never-runs", graph.tasks[name], problem, fix)
        elif members and (rule.endswith("_min_one_success") or self._is_decided_whole(name)):
            problem = f"uses `{rule}` in a group that is mapped over the result of a task"
            self.report.refuse(graph.tasks[name], problem, fix)
        for source in sorted(loop.sources):
            if self._is_met_before(name, source):
                problem = f"uses `{rule}`, which can start it before its mapped input exists"
                if rule in ("all_done", "none_failed", TEARDOWN_RULE):
                    fix = f"make it depend directly on `{source}`"
                self.report.refuse(graph.tasks[name], problem, fix)
                return

    def _is_decided_whole(self, name: str) -> bool:
        """Whether Airflow can end all items at once, whatever happened at their own indexes."""
        rules = ("one_success",) if self.graph.version >= (3, 3) else EARLY_RULES
        is_paired = bool(self.paired(name) & self.graph.parents[name])
        return is_paired and self.graph.rules[name] in rules

    def _is_met_before(self, name: str, source: str) -> bool:
        """Whether a task's rule can hold before `source` starts. Airflow then fails the task."""
        graph = self.graph
        rule, parents = graph.rules[name], graph.parents[name]
        if rule == "all_success" or (source in parents and rule not in EARLY_RULES):
            return False
        outside = parents - self._members(name, parents)
        ended = {it for it in outside if graph.ends_before(it, source)}
        if not rule.endswith(("one_success", "one_done")):
            ended |= parents & self._stopped_before(name, source)
        return bool(ended) if rule in EARLY_RULES else ended == parents

    def _stopped_before(self, name: str, source: str) -> set[str]:
        """The ancestors of a task that a failure or a skip can end before `source` starts."""
        graph = self.graph
        causes = graph.ancestors[source]
        causes = {it for it in causes if graph.parents[it] or not is_empty(graph.tasks[it])}
        is_expanded = source in self.loops and self.loops[source].expands_early
        if graph.rules[source] == "all_success" and not is_expanded:
            # These end `source` at the same moment, and its state then decides.
            causes -= graph.parents[source]
        later = graph.ancestors[name] - graph.ancestors[source] - {source}
        for it in filter(later.__contains__, graph.tasks):
            ended = graph.parents[it] & causes
            waits = graph.rules[it] in _PATIENT_RULES and ended != graph.parents[it]
            has_branch = any(inherits(operator_class(graph.tasks[up]), "SkipMixin") for up in ended)
            if has_branch or (ended and not waits):
                causes.add(it)
        return causes & later
