"""A recorded task."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import Any

from .. import _kinds as kinds
from .._base import RESULT, VALUE


@dataclass(eq=False)
class Argument:
    name: str
    value: Any
    kind: Any
    is_keyword: bool = False


@dataclass(eq=False)
class Node:
    id: str
    line: int
    # The keys as the user gave them, and the line of each.
    keys: dict[str, Any] = field(default_factory=dict)
    lines: dict[str, int] = field(default_factory=dict)
    # The keys that come from `options`.
    overrides: set[str] = field(default_factory=set)
    # `MODULE:NAME` for a Python task.
    function: str = ""
    # Changes when the function does, so that a local run knows which results are outdated.
    digest: str = ""
    arguments: list[Argument] = field(default_factory=list)
    # None drops the result: it has no annotation, and nothing uses it.
    returns: Any = None
    is_map: bool = False
    is_flow: bool = False
    # For the call of a flow: the result that Python tasks read from the output `exact`.
    exact_result: Any = None
    # For a call: why its result cannot be used.
    no_value: str = ""
    # The function's code, for finding the variables that it reads.
    inner: Any = None
    # Whether an expression reads the result, which must then be an output at any size.
    needs_output: bool = False
    # Whether a copy reads the result as its source.
    is_copied: bool = False
    # The dependencies and inputs that follow from the values that the task uses.
    needs: dict[str, None] = field(default_factory=dict)
    inputs: list[dict[str, str]] = field(default_factory=list)

    def use(self, producer: Node) -> None:
        self.needs[producer.id] = None
        producer.returns = producer.returns or "any"

    def take(self, producer: Node, path: str, to: str) -> None:
        self.use(producer)
        entry = {"task": producer.id, "path": path, "to": to}
        if entry not in self.inputs:
            self.inputs.append(entry)

    @property
    def artifact(self) -> str:
        """The entry for `artifacts`. A single file is faster to store and fetch than a folder."""
        may_have_files = any(kinds.contains(self.returns, it) for it in ("Path", "any", "library"))
        return RESULT if may_have_files else f"{RESULT}/{VALUE}"

    @property
    def has_file(self) -> bool:
        """Whether the result is an artifact. The results of a large map overflow a variable."""
        if self.is_flow or self.returns in (None, "NoneType"):
            return False
        return self.is_map or not kinds.is_small(self.returns)
