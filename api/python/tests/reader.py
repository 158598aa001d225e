"""Follows a page of the manual: saves its files and runs its commands."""

from __future__ import annotations

import json
import os
import re
import shutil
import signal
import socket
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest
from cluster import BINARY
from project import ROOT

# Where `.ci/install` puts the programs that Debian lacks.
TOOLS = Path(os.environ.get("QUORATE_CI_TOOLS", ROOT / "target/tools"))

# One command, with its continued lines or its here-document.
_COMMAND = re.compile(r"(?m)^.*<<'(\w+)'\n(?:.*\n)*?\1$|^(?:.*\\\n)*.+")


def require(is_installed: object, name: str) -> None:
    if not is_installed:
        reason = f"{name} is not installed; see `.ci/install`"
        if os.environ.get("QUORATE_TESTS_COMPULSORY"):
            pytest.fail(reason)
        pytest.skip(reason)


def program(name: str, folder: str = "") -> str:
    """Find a program in a folder of the CI tools, or else on the machine."""
    found = shutil.which(name, path=f"{TOOLS / folder}:{os.environ['PATH']}:/usr/sbin")
    require(found, name)
    return str(found)


def reserve_address(stack: ExitStack) -> str:
    """Keep a port from other tests. Only a server that sets SO_REUSEADDR can listen on it."""
    holder = stack.enter_context(socket.socket())
    holder.bind(("127.0.0.1", 0))
    holder.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    return f"127.0.0.1:{holder.getsockname()[1]}"


def is_listening(address: str) -> bool:
    host, port = address.split(":")
    with socket.socket() as probe:
        return probe.connect_ex((host, int(port))) == 0


@dataclass(frozen=True)
class Block:
    heading: str
    language: str
    text: str

    def commands(self) -> list[str]:
        return [found[0] for found in _COMMAND.finditer(self.text)]


class Page:
    """Hands out each code block once, so that a test can prove that it left none out."""

    def __init__(self, path: str) -> None:
        self.text = (ROOT / "docs" / path).read_text(encoding="utf-8")
        self.unread = [
            Block(section.partition("\n")[0], language, text)
            for section in self.text.split("\n## ")
            for language, text in re.findall(r"(?ms)^```(\w*)\n(.*?)^```$", section)
        ]

    def take(self, heading: str) -> list[Block]:
        blocks = [block for block in self.unread if block.heading == heading]
        assert blocks, f"the section {heading!r} is missing, or has no code"
        self.unread = [block for block in self.unread if block.heading != heading]
        return blocks


class Terminal:
    """A shell with its own home folder. It keeps its directory and its exported variables."""

    def __init__(self, home: Path, stack: ExitStack, *programs: str) -> None:
        self.home = self.folder = home
        self.stack = stack
        (home / "bin").mkdir(parents=True)
        (home / "bin/quorate").symlink_to(BINARY)
        for path in programs:
            (home / "bin" / Path(path).name).symlink_to(path)
        python = Path(sys.executable).resolve().parent
        self.env = {"HOME": str(home), "PATH": f"{home}/bin:{python}:{os.defpath}", "TZ": "UTC"}
        # Keep workers away from the machine's container engines, and accept a nearly full disk.
        self.env |= {"QUORATE_KINDS": "none", "QUORATE_MIN_FREE_DISK": "64Mi"}
        # The text to replace in every file and command: host names, ports and folders.
        self.places: dict[str, str] = {}
        self.output = ""
        self.may_warn = True

    def localize(self, text: str) -> str:
        pattern = "|".join(map(re.escape, sorted(self.places, key=len, reverse=True)))
        return re.sub(pattern, lambda found: self.places[found[0]], text) if pattern else text

    def execute(self, command: str, typed: str = "") -> subprocess.CompletedProcess[str]:
        return subprocess.run(
            ["bash", "-e", "-o", "pipefail", "-c", self.localize(command)],
            cwd=self.folder,
            env=self.env,
            input=typed,
            capture_output=True,
            encoding="utf-8",
            timeout=300,
            check=False,
        )

    def run(self, command: str, typed: str = "") -> str:
        """Return the standard output. A command must succeed, unless its comment names a code."""
        changes_shell = command.startswith(("cd ", "export "))
        done = self.execute(f"{command}\nenv -0" if changes_shell else command, typed)
        code = re.search(r"# exits with (\d+)", command)
        expected = int(code[1]) if code else 0
        assert done.returncode == expected, f"{command}\n{done.stdout}{done.stderr}"
        remark = re.search(r"(?m)^(.* )?(warning|note): .*", done.stdout + done.stderr)
        assert self.may_warn or not remark, f"{command}\n{done.stdout}{done.stderr}"
        if changes_shell:
            self.env = dict(entry.split("=", 1) for entry in done.stdout.split("\0")[:-1])
            self.folder = Path(self.env["PWD"])
            return ""
        self.output += done.stdout + done.stderr
        return done.stdout

    def succeeds(self, command: str) -> bool:
        return self.execute(command).returncode == 0

    def rows(self, command: str) -> list[Any]:
        """Return the items of a `quorate` command that prints a list."""
        return [json.loads(line) for line in self.run(f"{command} -o jsonl").splitlines()]

    def save(self, block: Block) -> None:
        """Write a block to the path that its first line has as a comment."""
        assert block.text.startswith("# "), f"the block does not name its file:\n{block.text}"
        text = self.localize(block.text)
        path = self.folder / text.partition("\n")[0].removeprefix("# ")
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text, encoding="utf-8")

    def follow(self, *blocks: Block, typed: str = "") -> str:
        """Return all that the commands print, which must include each `text` block."""
        self.output = ""
        for block in blocks:
            if block.language == "sh":
                for command in block.commands():
                    self.run(command, typed)
            elif block.language == "text":
                assert " ".join(block.text.split()) in " ".join(self.output.split()), self.output
            else:
                self.save(block)
        return self.output

    def start(self, command: str) -> subprocess.Popen[bytes]:
        """Run a server until the test ends. pytest shows its output after a failure."""
        return self.stack.enter_context(self._running(self.localize(command)))

    @contextmanager
    def _running(self, command: str) -> Iterator[subprocess.Popen[bytes]]:
        words = ["bash", "-c", f"exec {command}"]
        process = subprocess.Popen(words, cwd=self.folder, env=self.env, stdin=subprocess.DEVNULL)
        try:
            yield process
        finally:
            # An interrupt also ends a worker's keeper, which would outlive a kill.
            process.send_signal(signal.SIGINT)
            try:
                process.wait(5)
            except subprocess.TimeoutExpired:
                process.kill()
                process.wait()
