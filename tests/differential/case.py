"""A generated input, and what one binary did with it."""

import json
import shlex
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from typing import Any, TypeVar

T = TypeVar("T")
Json = dict[str, Any]
Command = tuple[str, ...]

# Placeholders in files and commands. Each execution of a case has its own folder and name.
FOLDER = "@FOLDER@"
NAME = "@NAME@"
LEDGER = f"{FOLDER}/ledger"

# In this zone, the day before the logical date has 23 hours.
ZONE = "Europe/Berlin"
LOGICAL_TIME = "2026-03-29T04:00:00Z"


class HarnessError(Exception):
    """The comparison could not be made."""


@dataclass(frozen=True)
class Outcome:
    # None if the binary refused the file, or could not evaluate the expression.
    effects: tuple[str, ...] | None
    # None if the binary has no `validate --strict`.
    passes_strict: bool | None = None
    # The names of the warnings and notes of `validate`.
    remarks: frozenset[str] = frozenset()
    # For the report only. Messages are never compared.
    message: str = ""


class Case:
    """A workflow file, and the commands that run it. Subclasses are immutable and hashable."""

    family: str
    file_name = "case.quorate.yaml"

    def source(self) -> str:
        raise NotImplementedError

    def other_files(self) -> Mapping[str, str]:
        return {}

    def commands(self) -> list[Command]:
        return [("submit", self.file_name, "--logical-time", LOGICAL_TIME, "--wait")]

    def oldest_release(self) -> str:
        """Returns the first release that has the commands and task kinds of this case."""
        return "0.1.0"

    def traits(self) -> frozenset[str]:
        """Returns the constructs in this case, by the names that the reviewed list uses."""
        return frozenset()

    def smaller(self) -> Iterator["Case"]:
        """Yields the cases that lack one part of this one."""
        yield from ()

    def files(self) -> dict[str, str]:
        return {self.file_name: self.source(), **self.other_files()}

    def reproducer(self) -> str:
        """Returns a shell script that runs the case in an empty folder, against a server."""
        lines = [
            f"sed \"s|{FOLDER}|$PWD|g\" >{name} <<'END'\n{text}END"
            for name, text in self.files().items()
        ]
        if "setup.sql" in self.other_files():
            lines.append("sqlite3 case.db <setup.sql")
        commands = [("validate", "--strict", self.file_name), *self.commands()]
        lines += [shlex.join(("quorate", *command)) for command in commands]
        return "\n".join(lines).replace(NAME, "case")


def version_key(version: str) -> tuple[int, ...]:
    return tuple(int(part) for part in version.partition("-")[0].split("."))


def workflow_file(edition: int, keys: Json, tasks: list[Json], header: str = "") -> str:
    """Returns YAML with one line for each key and task. `header` is inserted as it is."""
    # Releases before 0.3.0 refuse the key `edition`.
    keys = ({} if edition == 1 else {"edition": edition}) | {"name": NAME} | keys
    top = "".join(f"{key}: {json.dumps(value)}\n" for key, value in keys.items())
    return f"{top}{header}tasks:\n" + "".join(f"  - {json.dumps(task)}\n" for task in tasks)


def without_one(parts: tuple[T, ...]) -> Iterator[tuple[T, ...]]:
    for index in range(len(parts)):
        yield parts[:index] + parts[index + 1 :]
