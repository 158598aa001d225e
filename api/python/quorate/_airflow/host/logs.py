"""Writes Airflow's structured log as plain lines, with secrets masked."""

from __future__ import annotations

import json
import linecache
import re
import sys
from collections.abc import Callable, Collection, Iterator
from typing import Any
from urllib.parse import quote

from .contract import Json

SECRET_LENGTH_MIN = 4

# The event whose fields the console shows beside the log.
DETAILS = "quorate.details"
# The console looks for details in the first 500 lines.
_DETAIL_LINES_MAX = 400

# Quorate's log already has the time and the task.
_HIDDEN_FIELDS = {
    *("event", "timestamp", "level", "__level_override", "error_detail", "exc_info"),
    *("logger", "logger_name", "chan", "filename", "lineno", "loc"),
    *("ti", "ti_id", "dag_id", "task_id", "run_id", "try_number", "map_index"),
}
# Lines about Airflow's own start, which every task would repeat, and the folds of its log viewer.
_NOISE = (
    "DAG bundles loaded:",
    "Filling up the DagBag from",
    "Worker startup parse complete",
    "Pushing xcom",
    "Stats instance was created in PID",
    "Skipping masking for a secret as it's too short",
    "::group::Pre Execute",
    "::group::Post Execute",
    "::endgroup::",
)
# Airflow logs a task's return value, which may have megabytes.
_RETURNED = "Done. Returned value was:"
_RETURNED_MAX = 1000
_COMMAND = re.compile(r"^(?=::)|(?<! )(?=::output )", re.MULTILINE)


class Log:
    def __init__(self, secrets: Collection[str], redact: Callable[[Any], Any]) -> None:
        self._secrets = secrets
        self._redact = redact
        self._forms: tuple[int, list[str]] = (0, [])
        self.last_exception = ""
        self.last_error = ""
        self._detailed: list[str] = []

    def mask(self, text: str) -> str:
        if self._forms[0] != len(self._secrets):
            forms = {form for secret in self._secrets for form in _forms(secret)}
            self._forms = len(self._secrets), sorted(forms, key=len, reverse=True)
        for form in self._forms[1]:
            text = text.replace(form, "***")
        return str(self._redact(text))

    def event(self, level: str, event: Json) -> None:
        text = str(event.get("event") or "")
        stream = event.get("chan") or str(event.get("logger")).removeprefix("task.")
        if stream in ("stdout", "stderr"):
            self.write(text, is_error=stream == "stderr")
            return
        if text == DETAILS:
            self.details({k: v for k, v in event.items() if k not in _HIDDEN_FIELDS})
            return
        if text.startswith(_NOISE):
            return
        if text.startswith(_RETURNED) and len(text) > _RETURNED_MAX:
            text = self.mask(text)[:_RETURNED_MAX] + "..."
        fields = self._redact({k: v for k, v in event.items() if k not in _HIDDEN_FIELDS})
        text += "".join(f" {name}={value}" for name, value in fields.items())
        is_error = level in ("error", "critical", "exception")
        if is_error:
            self.last_error = text
        stacks = event.get("error_detail")
        if isinstance(stacks, list) and stacks:
            self.last_exception = _summary(stacks[0])
            text += "\n" + _traceback(stacks)
        elif stacks:
            text += f"\n{stacks}"
        self.write(f"{level.upper()} {text}", is_error)

    def write(self, text: str, is_error: bool = False) -> None:
        _print(self._plain(text), is_error)

    def details(self, fields: Json) -> None:
        """Write each value once. It is not quoted, so that the worker still finds its secrets."""
        for name, value in _leaves("", self._redact(fields)):
            word = "_".join(self._plain(name).split())
            if word not in self._detailed:
                room = _DETAIL_LINES_MAX - len(self._detailed)
                for line in self._plain(value).strip("\n").splitlines()[:room]:
                    self._detailed.append(word)
                    _print(f"::detail {word} {line}")

    def label(self, text: str) -> None:
        """Name this item of a mapped task in the console."""
        for line in self._plain(str(text)).strip().splitlines()[:1]:
            _print(f"::label {line}")

    def _plain(self, text: str) -> str:
        # The worker would read such a line as a command, such as `::output`.
        return _COMMAND.sub(" ", self.mask(text))

    def cause(self, text: str) -> None:
        """Write the last line of stderr, which Quorate shows as the cause of the failure."""
        self.write(" ".join(self.mask(text).split())[:2000], is_error=True)


def _print(text: str, is_error: bool = False) -> None:
    stream = (sys.stderr if is_error else sys.stdout).buffer
    stream.write(f"{text}\n".encode(errors="replace"))
    stream.flush()


def _leaves(name: str, value: Any) -> Iterator[tuple[str, str]]:
    """Flatten a value into names such as `env.REGION`, and leave out what is unset."""
    if isinstance(value, (dict, list, tuple)):
        for key, inner in value.items() if isinstance(value, dict) else enumerate(value):
            yield from _leaves(f"{name}.{key}" if name else str(key), inner)
    elif isinstance(value, str) and value.startswith("Truncated. "):
        # Airflow cuts a long value anywhere, and the start of a secret would not be masked.
        yield name, value.rstrip().rpartition(" ")[0] + " ..."
    elif value is not None:
        yield name, str(value)


def _forms(secret: str) -> list[str]:
    """Return the ways in which a secret appears in a log. Printed text arrives line by line."""
    escaped = [quote(secret, safe=""), repr(secret)[1:-1], json.dumps(secret)[1:-1]]
    forms = [secret, *escaped, *map(str.strip, secret.splitlines())]
    return [form for form in forms if len(form) >= SECRET_LENGTH_MIN]


def _summary(stack: Json) -> str:
    return f"{stack.get('exc_type')}: {stack.get('exc_value')}"


def _traceback(stacks: list[Json]) -> str:
    parts = []
    for stack in reversed(stacks):
        lines = ["Traceback (most recent call last):"]
        for frame in stack.get("frames", []):
            file, line = frame["filename"], frame["lineno"]
            if "/airflow/sdk/" not in file and "/_airflow/host/" not in file:
                lines.append(f'  File "{file}", line {line}, in {frame["name"]}')
                source = linecache.getline(file, line).strip()
                lines += [f"    {source}"] if source else []
        lines += [_summary(stack), *stack.get("exc_notes", [])]
        parts.append("\n".join([*lines, *map(_traceback, stack.get("exceptions", []))]))
    return "\n\nThis exception led to another:\n\n".join(parts)
