"""The result of a translation."""

from __future__ import annotations

from dataclasses import dataclass, field
from datetime import timedelta
from typing import Any, Callable

Keys = dict[str, Any]


@dataclass(frozen=True)
class Problem:
    message: str
    help: str
    line: int
    name: str | None = None  # A row of api/spec/src/warning.rs. A refusal has none.


@dataclass
class Link:
    """A task's use of another DAG. `None` means that the task's code chooses the value."""

    task: str
    relation: str
    dag: str | None
    # The tasks that a sensor reads, or those that precede a trigger.
    tasks: list[str] = field(default_factory=list)
    # How much earlier a sensor's logical date is.
    delta: timedelta | None = None
    # How long after a triggered date the triggering run is.
    offsets: tuple[int, int] | None = None


@dataclass
class Translation:
    """`documents` holds the DAG's workflow, or nothing if there are `refusals`."""

    documents: list[Keys] = field(default_factory=list)
    refusals: list[Problem] = field(default_factory=list)
    warnings: list[Problem] = field(default_factory=list)
    links: list[Link] = field(default_factory=list)
    # The assets that the tasks update, also if the DAG is refused.
    outlets: list[str] = field(default_factory=list)


class Report:
    """Collects problems, each at the line that created its DAG or task."""

    def __init__(self, line_of: Callable[[Any], int]) -> None:
        self._line_of = line_of
        # `default_args` gives every task the same problem, so equal problems are merged.
        self._found: dict[tuple[str | None, str, str], list[Any]] = {}

    def refuse(self, subject: Any, predicate: str, fix: str) -> None:
        """`predicate` continues a sentence that starts with the name of `subject`."""
        self._found.setdefault((None, predicate, fix), []).append(subject)

    def warn(self, name: str, subject: Any, predicate: str, fix: str) -> None:
        self._found.setdefault((name, predicate, fix), []).append(subject)

    def finish(self) -> Translation:
        result = Translation()
        for (warning, predicate, fix), (first, *others) in self._found.items():
            name = f"task `{first.task_id}`" if hasattr(first, "task_id") else "the DAG"
            more = f" (and {len(others)} more)" if others else ""
            problem = Problem(f"{name}{more} {predicate}", fix, self._line_of(first), warning)
            (result.warnings if warning else result.refusals).append(problem)
        return result
