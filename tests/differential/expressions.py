"""Puts expressions into workflows: one task for each, and many tasks in a run."""

import shlex
from collections.abc import Iterator
from dataclasses import dataclass
from random import Random

from case import LEDGER, ZONE, Case, HarnessError, Json, Outcome, workflow_file
from grammar import SUFFIX, TURNS, Expression, draw, expand, regressions

TEMPLATES = {
    "value": "${{ EXPRESSION }}",
    "set": "${% set found = EXPRESSION %}<${{ found }}>",
    "if": "${% if EXPRESSION %}yes${% else %}no${% endif %}",
    "for": "${% for each in (EXPRESSION) %}<${{ each }}>${% endfor %}",
}


@dataclass(frozen=True)
class ExpressionCase(Case):
    family = "expressions"

    expression: Expression
    edition: int
    # A key of TEMPLATES, or `when`.
    place: str = "value"

    def source(self) -> str:
        return Batch((self,)).source()

    def oldest_release(self) -> str:
        return "0.1.0" if self.edition == 1 else "0.3.0"

    def traits(self) -> frozenset[str]:
        outermost = self.expression.operator if self.place == "value" else f"{self.place}-place"
        return frozenset([outermost])

    def operands(self) -> list["ExpressionCase"]:
        """Returns the inputs of the outermost operation. They are always generated too."""
        inner = self.expression.operands if self.place == "value" else (self.expression,)
        return [ExpressionCase(operand, self.edition) for operand in inner]

    def task(self, name: str, suffix: str) -> Json:
        text = self.expression.text().replace(SUFFIX, suffix)
        task: Json = {"id": name, "needs": "up"}
        if self.place == "when":
            return task | {"when": text, "run": f"echo {name} ran >>{LEDGER}"}
        value = TEMPLATES[self.place].replace("EXPRESSION", text)
        return task | {"env": {"V": value}, "run": f'echo {name} "$V" >>{LEDGER}'}


@dataclass(frozen=True)
class Batch(Case):
    """One workflow for several expressions of the same edition."""

    cases: tuple[ExpressionCase, ...]

    def source(self) -> str:
        sections: dict[str, set[str]] = {"params": set(), "vars": set(), "outputs": set()}
        tasks = []
        for index, case in enumerate(self.cases):
            suffix = f"_{index}" if index else ""
            tasks.append(case.task(f"t{index}", suffix))
            for section, entry in filter(None, (it.declaration for it in case.expression.walk())):
                sections[section].add(entry.replace(SUFFIX, suffix))
        outputs = sorted(sections.pop("outputs"))
        script = "\n".join(f'echo {shlex.quote(it)} >>"$QUORATE_OUTPUT"' for it in outputs)
        header = "".join(
            f"{section}: {{{', '.join(sorted(entries))}}}\n"
            for section, entries in sections.items()
            if entries
        )
        tasks.insert(0, {"id": "up", "run": script or "exit 0"})
        return workflow_file(self.cases[0].edition, {"timezone": ZONE}, tasks, header)

    def outcomes(self, tasks: list[Json], ledger: list[str]) -> Iterator[tuple[Case, Outcome]]:
        by_id = {task["id"]: task for task in tasks}
        for index, case in enumerate(self.cases):
            task, prefix = by_id[f"t{index}"], f"t{index} "
            values = tuple(line.removeprefix(prefix) for line in ledger if line.startswith(prefix))
            if task["state"] == "failed" and not task["attempts"]:
                yield case, Outcome(None, message=task.get("note", ""))
            elif task["state"] == ("succeeded" if values else "skipped"):
                yield case, Outcome(values or ("skipped",))
            else:
                raise HarnessError(f"a task wrote {values} to the ledger, and ended as {task}")


def generate(random: Random, count: int) -> Iterator[Case]:
    """Yields `count` expressions, which use the rules in turn, and all their subexpressions."""
    roots = [ExpressionCase(it, edition) for it in regressions() for edition in (1, 2)]
    for index in range(count):
        expression = expand(random, TURNS[index % len(TURNS)], depth=3)
        places = {"bool": ["when"], "list": ["for"]}.get(expression.sort, ["value"]) * 4
        place = random.choice([*places, *["value"] * 5, "set"])
        roots.append(ExpressionCase(expression, random.choice([1, 2]), place))
    for _ in range(count // 15):
        place = random.choice(["if", "if", "when"])
        roots.append(ExpressionCase(draw(random, "test", 1), random.choice([1, 2]), place))
    for root in roots:
        yield from (ExpressionCase(it, root.edition) for it in root.expression.walk())
        yield root
