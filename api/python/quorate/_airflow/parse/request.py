"""The inputs of the parser. `Request` in `src/cli/commands/airflow/folder.rs` describes them."""

from __future__ import annotations

import os
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from ..settings import Snapshot
from .report import Fatal


@dataclass
class Request:
    root: Path
    scratch: Path
    command: str
    config: str | None
    workers: dict[str, str | None]
    env: dict[str, str]
    settings: list[Any]
    declared: dict[str, Any]
    exports: dict[str, Any] | None
    omits_links: bool
    omits_outlets: bool
    mounts: list[str]
    unshared: list[str]
    # Whether the configuration says how DAGs get their dates. Set by the parser.
    keeps_dates: bool = False
    # The absolute paths at which the folder's files are shown. Set by the parser.
    mounted: tuple[str, ...] = ()

    def relative(self, path: str | Path) -> str:
        return os.path.relpath(path, self.root)

    def snapshots(self) -> list[Snapshot]:
        """Return the settings that tasks will have. The first that has a name decides."""
        declared = {name: {"value": value} for name, value in self.declared.items()}
        # `apply` stores the project file over the namespace. In `run`, the flags override it.
        layers = list(self.settings)
        layers.insert(len(layers) if self.command == "run" else 0, {"variables": declared})
        return [Snapshot(layer) for layer in layers]

    def stored(self, kind: str) -> dict[str, Any]:
        """Return the `pools`, or the labels or `outlets` of the `workflows`, of the namespace."""
        return {name: it for layer in self.settings for name, it in layer.get(kind, {}).items()}

    def literal_env(self) -> dict[str, str]:
        """Return `env` without the templates, whose values only a worker learns."""
        is_local = self.command == "run"
        return {name: text for name, text in self.env.items() if is_local or "${" not in text}

    def worker_keys(self) -> dict[str, Any]:
        """Return the workflow keys that bring the files and Airflow to a worker."""
        keys: dict[str, Any] = {"files": "."}
        keys |= {key: self.workers[key] for key in ("environment", "group") if self.workers[key]}
        if venv := self.workers["worker_venv"]:
            if not os.path.isabs(venv) or "bin" in Path(venv).parts[-2:]:
                message = f"--worker-venv {venv} is not the absolute path of a virtual environment"
                raise Fatal(message, "name the folder that holds bin/python3, such as /opt/airflow")
            keys["path"] = str(Path(venv, "bin"))
        if given := self.workers["requirements"]:
            paths = [Path(given).resolve(), (self.root / given).resolve()]
            found = [path for path in paths if path.is_file() and self.root in path.parents]
            if not found:
                message = f"--requirements {given} is not a file in {self.root}"
                raise Fatal(message, "move it there, because workers get only that folder")
            keys["python"] = {"requirements": self.relative(found[0])}
        return keys
