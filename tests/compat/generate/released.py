"""Runs a released binary in a scratch folder."""

import contextlib
import json
import os
import signal
import subprocess
import sys
import tarfile
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any
from urllib.parse import quote

REPOSITORY = Path(__file__).resolve().parents[3]
# Fixed, because paths end up in the data.
WORK = Path("/tmp/quorate-fixture")
BINARY = WORK / "quorate"

# The whole environment of every process, so that nothing of this machine gets into the data.
env = {"PATH": "/usr/bin:/bin", "HOME": str(WORK), "USER": "fixture", "TZ": "UTC"}
# No command may reach a server or an engine that this program did not start.
env["QUORATE_ADDR"] = "no address"
env["DOCKER_HOST"] = f"unix://{WORK}/no-engine"


@dataclass(frozen=True)
class Release:
    format: int
    commit: str


def list_releases() -> dict[str, Release]:
    lines = (REPOSITORY / "tests/pinned/releases.txt").read_text().splitlines()
    rows = [line.split() for line in lines if not line.startswith("#")]
    return {name: Release(int(number), commit) for number, name, commit in rows}


def git(*args: str) -> str:
    return subprocess.check_output(["git", "-C", REPOSITORY, *args], text=True)


def cargo(*args: str, stdin: str = "", **variables: str) -> str:
    line = [os.environ.get("CARGO", "cargo"), *args]
    return subprocess.check_output(
        line, input=stdin, cwd=REPOSITORY, env=os.environ | variables, text=True
    )


def quorate(*args: str, stdin: str = "", code: int = 0) -> str:
    """Run a client command and return its output."""
    done = subprocess.run(
        [BINARY, *args], input=stdin, env=env, cwd=WORK, text=True, capture_output=True, check=False
    )
    if done.returncode != code:
        sys.exit(f"quorate {' '.join(args)} exited with {done.returncode}: {done.stderr}")
    return done.stdout.strip()


def get(path: str) -> Any:
    return json.loads(quorate("api", quote(path, safe="/?=&")))


def until(what: str, condition: Callable[[], object], seconds: int = 30) -> None:
    deadline = time.monotonic() + seconds
    while not condition():
        if time.monotonic() > deadline:
            sys.exit(f"timed out waiting for {what}")
        time.sleep(0.1)


def until_task(run: str, task: str, state: str) -> None:
    until(f"{task}: {state}", lambda: get(f"/v1/runs/{run}/tasks/{task}")["state"] == state)


def process_tree(pid: int) -> list[int]:
    """Return a process and its descendants, parents first."""
    files = Path(f"/proc/{pid}/task").glob("*/children")
    children = [int(child) for file in files for child in file.read_text().split()]
    return [pid, *(found for child in children for found in process_tree(child))]


@contextlib.contextmanager
def process(line: str) -> Iterator[int]:
    """Run a server or worker, and yield its pid. It is then killed with its keeper and tasks."""
    name = line.split()[0]
    with (WORK / f"{name}.out").open("w") as out, (WORK / f"{name}.err").open("a") as err:
        child = subprocess.Popen([BINARY, *line.split()], env=env, cwd=WORK, stdout=out, stderr=err)
    try:
        yield child.pid
    finally:
        for pid in process_tree(child.pid):
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, signal.SIGKILL)
        child.wait()


@contextlib.contextmanager
def server(flags: str, lease: str = "10m") -> Iterator[None]:
    with process(f"server --name fixture --lease {lease} {flags}"):
        printed = WORK / "server.out"
        until("the server", lambda: "listening on" in printed.read_text())
        time.sleep(1)
        env["QUORATE_ADDR"] = printed.read_text().split()[2]
        if "QUORATE_TOKEN=" in printed.read_text():
            env["QUORATE_TOKEN"] = printed.read_text().split("QUORATE_TOKEN=")[1].split()[0]
        yield


def worker(flags: str) -> contextlib.AbstractContextManager[int]:
    return process(
        f"worker --server {address()} --data worker --cluster-key data/cluster.key --name fixture "
        f"--slots 8 --cpu 4 --memory 8Gi --containment pgroup {flags}"
    )


def address() -> str:
    return env["QUORATE_ADDR"].removeprefix("http://")


def apply(name: str, text: str) -> None:
    (WORK / f"{name}.yaml").write_text(text.lstrip())
    quorate("apply", "-f", f"{name}.yaml")


def submit(workflow: str, *flags: str, code: int = 0) -> str:
    return quorate("submit", workflow, "-q", *flags, code=code)


def write_json(path: Path, value: dict[str, Any]) -> None:
    """Write an object with one line for each key."""
    pairs = ({key: item} for key, item in value.items())
    lines = (json.dumps(pair, ensure_ascii=False, separators=(",", ":"))[1:-1] for pair in pairs)
    path.write_text("{\n" + ",\n".join(lines) + "\n}\n")


def pack(name: str, out: Path) -> None:
    def portable(entry: tarfile.TarInfo) -> tarfile.TarInfo | None:
        entry.uid, entry.gid, entry.uname, entry.gname = 0, 0, "", ""
        # `reserve` is only preallocated space, and `keeper.cells` lists processes of this machine.
        return None if Path(entry.name).name in ("reserve", "keeper.cells") else entry

    with tarfile.open(out / f"{name}.tar.gz", "w:gz") as archive:
        archive.add(WORK / name, name, filter=portable)
