"""The results of the parser, as `src/cli/commands/airflow/folder.rs` reads them."""

from __future__ import annotations

from dataclasses import dataclass, field

from ..._compiler.emit import Keys
from ..translate.report import Link


class Fatal(Exception):
    """No file can be parsed."""

    def __init__(self, message: str, help: str) -> None:
        super().__init__(message)
        self.help = help


@dataclass(frozen=True)
class Problem:
    file: str  # Relative to the root. Empty for the whole folder.
    line: int | None
    message: str
    help: str | None
    name: str | None = None  # A row of api/spec/src/warning.rs. An error has none.
    dag: str | None = None
    # A summary and a name. Problems with the same summary are shown as one list of names.
    listed: tuple[str, str] | None = None


@dataclass
class Draft:
    """A workflow before its links are added."""

    comment: str
    keys: Keys
    links: list[Link]


@dataclass
class Dag:
    id: str
    file: str
    line: int
    origin: str  # Differs from `file` if an imported module created the DAG.
    yaml: str | None = None
    lines: list[int] = field(default_factory=list)
    reads: list[str] = field(default_factory=list)
    # The secrets whose text is in the workflow, with their sources. Empty in the parser's output.
    suspects: dict[str, str] = field(default_factory=dict)
    awaited_assets: list[str] = field(default_factory=list)
    outlets: list[str] = field(default_factory=list)
    uses: list[str] = field(default_factory=list)
    # `None` in the parser's output.
    draft: Draft | None = None


@dataclass
class Report:
    dags: list[Dag] = field(default_factory=list)
    problems: list[Problem] = field(default_factory=list)
    local_env: dict[str, str] = field(default_factory=dict)
