"""Generated flows meet each accident at every boundary of their calls. A ledger is the judge."""

# mypy: ignore-errors

from __future__ import annotations

import random
import signal
import subprocess
from collections import Counter
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest
from cluster import started, until
from flows import HEAD, outcome, task_of
from project import FILE, Project

SERVER = "--no-tokens", "--no-worker", "--lease=3s"

# Each statement has the effects in its two gaps. A fallback has the effect of the call that failed.
STATEMENTS = [
    "work({}); point(); work({})",
    "work.options(max_parallel=1).map([{}, {}])",
    "work.submit({}).result(); point(); work.submit({}).result()",
    "asyncio.run(waits({})); point(); work({})",
    "try: fails({0})\n    except OSError: point(); work({0})\n    point(); work({1})",
]

ACCIDENTS = {
    "kill": "os.kill(os.getpid(), signal.SIGKILL)",
    "crash": "os._exit(1)",
    "sigterm": "os.kill(os.getpid(), signal.SIGTERM); time.sleep(60)",
    "timeout": "time.sleep(600)",
    "wait": "while not os.path.exists(HOME + '/go'): time.sleep(0.05)",
}

# Two statements have four effects. There is a point before, in and after each call.
CALLS, POINTS = 4, 13


def deploy(project: Project, seed: int, accident: str) -> list[str]:
    """Start one run for each point, at which that run meets the accident once."""
    first, second = random.Random(seed).choices(STATEMENTS, k=2)
    timeout = 'timeout="8s", ' if accident == "timeout" else ""
    source = f"""
passed = []
def point():
    passed.append(1)
    if len(passed) == AT and once(f"met{{AT}}"):
        {ACCIDENTS[accident]}
@task
def work(it): point(); note(AT, it)
@task
async def waits(it): point(); await asyncio.sleep(0); note(AT, it)
@task
def fails(it):
    point()
    if once(f"down{{AT}}-{{it}}"): raise OSError
    note(AT, it)
@flow({timeout}replay="reuse", retry={{"limit": 1, "delay": "1ms"}}, disconnect_grace="0s")
def main(at: int):
    global AT
    AT = at
    point()
    {first.format(0, 1)}
    point()
    {second.format(2, 3)}
    while len(passed) < {POINTS}: point()
"""
    project.write(HEAD + source)
    project.cli("apply", FILE)
    return [project.json("submit", "main", f"-p=at={at + 1}")["id"] for at in range(POINTS)]


def assert_each_call_ran_once(project: Project) -> None:
    expected = [f"{at + 1} {call}" for at in range(POINTS) for call in range(CALLS)]
    assert Counter(project.notes()) == Counter(expected)


def all_have_met(project: Project) -> bool:
    return len(list(project.folder.glob("met*"))) == POINTS


@pytest.fixture
def stack() -> Iterator[ExitStack]:
    with ExitStack() as stack:
        yield stack


def worker(folder: Path, address: str, slots: int = POINTS):
    return started(folder, "worker", f"--server={address}", slots=slots)


SEEDS = [0, 1, *(pytest.param(it, marks=pytest.mark.long) for it in range(2, 20))]


@pytest.mark.parametrize("seed", SEEDS)
@pytest.mark.parametrize("accident", ["kill", "crash", "sigterm"])
def test_a_flow_that_ends_early_resumes(tmp_path: Path, seed: int, accident: str) -> None:
    with started(tmp_path / "node", "server", "--no-tokens", slots=POINTS) as server:
        project = Project(tmp_path, server.address)
        runs = deploy(project, seed, accident)
        assert [outcome(project, it) for it in runs] == ["succeeded"] * POINTS
    assert all_have_met(project)
    assert_each_call_ran_once(project)


@pytest.mark.parametrize("seed", SEEDS[1:])
def test_a_retry_after_a_timeout_resumes(tmp_path: Path, seed: int) -> None:
    with started(tmp_path / "node", "server", "--no-tokens", slots=POINTS) as server:
        project = Project(tmp_path, server.address)
        runs = deploy(project, seed, "timeout")
        for run in runs:
            until(lambda run=run: project.json("get", f"run/{run}")["state"] == "timed_out")
        runs = [project.json("retry", it)["id"] for it in runs]
        assert [outcome(project, it) for it in runs] == ["succeeded"] * POINTS
    assert_each_call_ran_once(project)


@pytest.mark.parametrize("seed", SEEDS[1:])
def test_a_flow_resumes_after_an_outage(tmp_path: Path, stack: ExitStack, seed: int) -> None:
    with started(tmp_path / "server", "server", *SERVER) as server:
        stack.enter_context(worker(tmp_path / "a", server.address))
        project = Project(tmp_path, server.address)
        runs = deploy(project, seed, "wait")
        until(lambda: all_have_met(project))
    project.add("go", "")
    until(lambda: "lease has expired" in (tmp_path / "a.log").read_text())
    stack.enter_context(started(tmp_path / "server", "server", *SERVER, address=server.address))
    assert [outcome(project, it) for it in runs] == ["succeeded"] * POINTS
    assert_each_call_ran_once(project)


@pytest.mark.parametrize("seed", SEEDS[1:])
def test_a_restored_flow_is_held(tmp_path: Path, stack: ExitStack, seed: int) -> None:
    with started(tmp_path / "old", "server", *SERVER) as old, worker(tmp_path / "a", old.address):
        project = Project(tmp_path, old.address)
        runs = deploy(project, seed, "wait")
        until(lambda: all_have_met(project))
        project.cli("snapshot", "save", "backup")
        project.add("go", "")
        assert [outcome(project, it) for it in runs] == ["succeeded"] * POINTS
    project.cli("snapshot", "restore", "backup", f"--data={tmp_path}/new")
    server = stack.enter_context(started(tmp_path / "new", "server", *SERVER))
    stack.enter_context(worker(tmp_path / "b", server.address))
    project = Project(tmp_path, server.address)
    project.cli("resume", "--restored", "--yes")
    assert [outcome(project, it) for it in runs] == ["held"] * POINTS
    assert_each_call_ran_once(project)


@pytest.mark.parametrize("count", [10, pytest.param(1000, marks=pytest.mark.long)])
def test_suspended_flows_outlive_every_worker(tmp_path: Path, stack: ExitStack, count: int) -> None:
    server = stack.enter_context(started(tmp_path / "server", "server", *SERVER[:2]))
    project = Project(tmp_path, server.address)
    flow = """
@flow(suspend=True)
def main(n: int): charge(n); step("ok", approval="Go on?"); charge(-n)
"""
    project.write(HEAD + flow)
    project.cli("apply", FILE)
    with worker(tmp_path / "a", server.address, 4) as first:
        runs = [project.json("submit", "main", f"-p=n={n + 1}")["id"] for n in range(count)]
        for run in runs:
            until(lambda run=run: any("ended_at" in it for it in task_of(project, run)["attempts"]))
        listed = subprocess.run(["ps", "-eww", "-o", "args"], capture_output=True, check=True)
        own = [it for it in listed.stdout.splitlines() if bytes(first.data) + b"/" in it]
        assert [it for it in own if b"python" in it.split()[0]] == []
        first.process.send_signal(signal.SIGINT)
        first.process.wait(60)
    stack.enter_context(worker(tmp_path / "b", server.address, 4))
    for run in runs:
        project.cli("approve", run, "ok")
    assert [outcome(project, it) for it in runs] == ["succeeded"] * count
    expected = [f"'charge' {n}" for n in range(-count, count + 1) if n]
    assert project.notes() == sorted(expected)
