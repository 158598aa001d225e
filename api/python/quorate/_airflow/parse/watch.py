"""Notes where a DAG file creates its objects, and which files and variables it reads.

The hooks stay for the life of the process, which loads only one file.
"""

from __future__ import annotations

import os
import sys
import traceback
from collections.abc import Callable, Iterator
from importlib import import_module
from pathlib import Path
from types import FrameType
from typing import Any

from .report import Problem
from .request import Request


def frames() -> Iterator[FrameType]:
    return (frame for frame, _ in traceback.walk_stack(sys._getframe(1)))


def before(cls: Any, method: str, note: Callable[..., object]) -> None:
    original = getattr(cls, method)

    def noted(*args: Any, **kwargs: Any) -> Any:
        note(*args, **kwargs)
        return original(*args, **kwargs)

    setattr(cls, method, noted)


def is_installed(path: str) -> bool:
    return "/site-packages/" in path or "/dist-packages/" in path


class Watch:
    def __init__(self, request: Request, path: Path) -> None:
        self.request, self.path, self.file = request, str(path), request.relative(path)
        self.problems: list[Problem] = []
        self.dags: list[Any] = []
        self.origins: dict[int, str] = {}
        self.env_lines: dict[str, int] = {}
        self._lines: dict[int, int] = {}
        self._opened = {self.path}
        sdk = import_module("airflow.sdk")
        before(sdk.DAG, "__attrs_post_init__", self._note_dag)
        before(sdk.DAG, "add_task", lambda _, task: self._note(task))
        before(sdk.TaskGroup, "__attrs_post_init__", self._note)
        before(type(os.environ), "__getitem__", self._note_variable)
        sys.addaudithook(self._note_file)

    def line(self) -> int:
        """Return the innermost line of the DAG file that is being executed."""
        return next((it.f_lineno for it in frames() if it.f_code.co_filename == self.path), 1)

    def line_of(self, created: object) -> int:
        return self._lines.get(id(created)) or self._lines.get(id(getattr(created, "dag", None)), 1)

    def add(
        self,
        name: str | None,
        message: str,
        help: str | None,
        line: int | None = None,
        listed: tuple[str, str] | None = None,
    ) -> None:
        if all(message != known.message for known in self.problems):
            line = line or self.line()
            self.problems.append(Problem(self.file, line, message, help, name, listed=listed))

    def is_own(self, path: str) -> bool:
        return path.startswith(f"{self.request.root}/") and not is_installed(path)

    def modules(self) -> set[str]:
        modules = [it for it in list(sys.modules.values()) if type(it) is type(sys)]
        return {os.path.abspath(file) for it in modules if (file := vars(it).get("__file__"))}

    def reads(self) -> list[str]:
        """Return the files of the folder that were imported or read."""
        paths = filter(os.path.isfile, filter(self.is_own, self._opened | self.modules()))
        return sorted(self.request.relative(it) for it in paths if "/__pycache__/" not in it)

    def _note(self, created: object) -> None:
        self._lines[id(created)] = self.line()

    def _note_dag(self, dag: object) -> None:
        self.dags.append(dag)
        self._note(dag)
        for frame in frames():
            if frame.f_code.co_name == "<module>":
                self.origins[id(dag)] = self.request.relative(frame.f_code.co_filename)
                return
            # With `@dag`, the settings are at the decorator and not at the call.
            if frame.f_globals.get("__name__") == "airflow.sdk.definitions.dag":
                code = getattr(frame.f_locals.get("f"), "__code__", None)
                if code and code.co_filename == self.path:
                    self._lines[id(dag)] = code.co_firstlineno

    def _note_variable(self, _: object, name: object) -> None:
        frame = sys._getframe(2)
        while frame.f_back and frame.f_code.co_name in ("get", "getenv", "__contains__"):
            frame = frame.f_back
        is_lookup = str(frame.f_globals.get("__name__")).endswith("secrets.environment_variables")
        # `{**os.environ}` reads every variable, but depends on none.
        is_named = frame is not sys._getframe(2) or name in frame.f_code.co_consts
        if (
            isinstance(name, str)
            and is_named
            and (is_lookup or self.is_own(frame.f_code.co_filename))
        ):
            self.env_lines.setdefault(name, self.line())

    def _note_file(self, event: str, args: tuple[Any, ...]) -> None:
        if event == "open" and isinstance(args[0], str) and args[2] & os.O_ACCMODE == os.O_RDONLY:
            self._opened.add(os.path.abspath(args[0]))
