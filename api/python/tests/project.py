"""A folder with a Python workflow, and the CLI to run on it."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from pathlib import Path
from textwrap import dedent
from typing import Any

import pytest
from cluster import BINARY

ROOT = Path(__file__).resolve().parents[3]
EXAMPLE = ROOT / "examples/python/sales.quorate.py"
FILE = "flow.quorate.py"

HEADER = """\
from __future__ import annotations
import os
from datetime import date, datetime, timedelta
from quorate import context, expr, step, task, workflow
HOME = {folder!r}
def note(*values):
    with open(HOME + "/ledger", "a") as file:
        file.write(" ".join(map(ascii, values)) + "\\n")
"""


def tool(variable: str) -> str:
    if variable not in os.environ:
        assert "QUORATE_TESTS_COMPULSORY" not in os.environ, f"{variable} is not set"
        pytest.skip(f"{variable} is not set; see .ci/env.sh")
    return os.environ[variable]


class Project:
    """Tasks call `note`, which writes the ledger by which the tests judge."""

    def __init__(self, folder: Path, address: str = "127.0.0.1:0") -> None:
        self.folder = folder
        self.env = {
            "PATH": f"{Path(sys.executable).parent}:{os.defpath}",
            "HOME": str(folder),
            "QUORATE_ADDR": address,
            "QUORATE_PYTHON_SOURCE": os.environ.get("QUORATE_PYTHON_SOURCE", ""),
        }

    def add(self, path: str, text: str) -> None:
        (self.folder / path).parent.mkdir(parents=True, exist_ok=True)
        (self.folder / path).write_text(text, encoding="utf-8")

    def write(self, source: str, path: str = FILE) -> None:
        self.add(path, HEADER.format(folder=str(self.folder)) + dedent(source))

    def execute(self, *args: str, code: int | None = 0) -> subprocess.CompletedProcess[str]:
        done = subprocess.run(
            [BINARY, *args],
            cwd=self.folder,
            env=self.env,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            encoding="utf-8",
            timeout=180,
            check=False,
        )
        assert code in (None, done.returncode), done.stdout + done.stderr
        return done

    def cli(self, *args: str, code: int | None = 0) -> str:
        done = self.execute(*args, code=code)
        return done.stdout + done.stderr

    def json(self, *args: str, code: int | None = 0) -> Any:
        return json.loads(self.execute(*args, "-o", "json", code=code).stdout)

    def run(self, source: str, *args: str, code: int | None = 0) -> str:
        self.write(source)
        return self.cli("run", FILE, *args, code=code)

    def notes(self) -> list[str]:
        """Return the lines since the last call, sorted."""
        ledger = self.folder / "ledger"
        ledger.touch()
        lines = sorted(ledger.read_text().splitlines())
        ledger.unlink()
        return lines
