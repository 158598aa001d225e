"""A flow that is killed resumes as its author has declared, or is held. A ledger is the judge."""

# mypy: ignore-errors

from __future__ import annotations

import signal
from collections import Counter
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest
from cluster import started, until
from flows import outcome, submit, task_of
from project import Project

from quorate.client import Client


@pytest.fixture(scope="module")
def address(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    folder = tmp_path_factory.mktemp("flows")
    Project(folder).cli("secret", "new-key", "keys")
    with started(folder / "node", "server", "--no-tokens", f"--secret-keys={folder}/keys") as node:
        yield node.address


@pytest.fixture
def project(tmp_path: Path, address: str) -> Project:
    return Project(tmp_path, address)


def test_a_kill_at_every_boundary_repeats_no_recorded_call(project: Project) -> None:
    source = """
        class Declined(Exception):
            def __init__(self, order): super().__init__(f"no {order}"); self.order = order
        @task(replay="run")
        def download(): Path("file").write_text("b")
        @task(replay="reuse")
        def decline(order): note("decline"); raise Declined(order)
        @task(replay="reuse")
        def finish(*values): note(*values, context.idempotency_key()[-2:])
        @flow
        def main():
            crash("0"); download()
            crash("1"); first = charge("a")
            crash("2"); charge("a")
            crash("3"); charge(Path("file").read_text())
            crash("4")
            try: decline("c")
            except Declined as error: order = error.order
            crash("5"); finish(first["day"].day, order)
            crash("6")
    """
    run = submit(project, source)
    assert outcome(project, run) == "succeeded"
    assert task_of(project, run)["attempts_begun"] == 8
    charges = ["'charge' 'a'", "'charge' 'a'", "'charge' 'b'"]
    assert project.notes() == [*charges, "'decline'", "1 'c' '.1'"]


@pytest.mark.parametrize("inside, after", [("crash()", "pass"), ("pass", "crash()")])
def test_an_undeclared_call_holds_the_flow(project: Project, inside: str, after: str) -> None:
    source = f"""
        @task
        def invoice(): note("invoice"); {inside}
        @flow
        def main(): charge(1); invoice(); {after}; note("end")
    """
    run = submit(project, source)
    assert outcome(project, run) == "held"
    assert project.notes() == ["'charge' 1", "'invoice'"]
    why = project.cli("why", run)
    assert ": invoice;" in why and "`replay`" in why and "charge#1(1)" in why
    project.cli("decide", run, "main", "retry")
    assert outcome(project, run) == "succeeded"
    assert project.notes() == ["'end'", "'invoice'"]


@pytest.mark.parametrize(
    "body, cause",
    [
        ("charge(time.time_ns()); crash()", "it calls charge("),
        ("once('listed') and charge(1); crash()", "it ends, but has not called charge(1)"),
        ("large(); crash()", "no recorded result of these calls: large"),
        ("pay()", "may have taken effect: pay"),
        ("order()", "may have taken effect: pay"),
        ("query(':memory:'); query(':memory:'); crash()", "differ only in an object of a library"),
        ("c = Client(); fetch(c, 1); fetch(c, 2); crash()", "fetch(<Client>, 2), or a variable"),
    ],
)
def test_a_flow_that_cannot_resume_is_held(project: Project, body: str, cause: str) -> None:
    source = f"""
        @task
        def large(): note("large"); return "x" * 300_000
        @task(on_lost="hold")
        def pay(): note("pay"); crash()
        @task
        def order(): pay()
        import sqlite3
        opened = []
        @task
        def count(connection): len(opened) == 1 and note("count")
        def query(name): opened.append(sqlite3.connect(name)); count(opened[-1])
        class Client: token = None
        @task
        def fetch(client, page): client.token = client.token or [note("sign-in")]
        @flow(replay="reuse")
        def main(): {body}
    """
    run = submit(project, source)
    assert outcome(project, run) == "held"
    assert len(project.notes()) == 1
    assert cause in task_of(project, run)["note"]


def test_a_restart_gives_each_call_its_own_result(project: Project) -> None:
    source = """
        def make(table):
            @task(replay="reuse")
            async def count(): return table
            return count
        async def counted(table, delay):
            await asyncio.sleep(delay)
            return await make(table)()
        @task(replay="reuse")
        def ingest(entry): note("ingest", entry.name); os.remove(entry)
        @task(replay="reuse")
        def todo(): return {f"f{i}" for i in range(60)} - {f"f{i}" for i in range(0, 60, 3)}
        @task(replay="run")
        def outer(): charge("inner")
        @task(replay="reuse")
        def send(name): pass
        @flow
        async def main():
            inbox, is_first = Path(HOME, "inbox"), once("first")
            outer()
            found = await asyncio.gather(counted("a", 0 if is_first else 0.2), counted("b", 0.1))
            assert found == ["a", "b"]
            for at, name in enumerate(todo()):
                at == 10 and crash("set")
                send(name)
            if once("files"):
                inbox.mkdir(); (inbox / "x").touch(); (inbox / "y").touch()
            for entry in sorted(os.scandir(inbox), key=os.fspath):
                entry.name == "y" and crash("listing")
                ingest(entry)
    """
    run = submit(project, source)
    assert outcome(project, run) == "held"
    assert "an argument of ingest(<DirEntry>)" in task_of(project, run)["note"]
    assert project.notes() == ["'charge' 'inner'", "'ingest' 'x'"]


def test_threads_and_coroutines_resume(project: Project) -> None:
    source = """
        @task(replay="reuse")
        async def fetch(name, seconds):
            await asyncio.sleep(seconds)
            note("fetch", name)
        async def slow(): await fetch("a1", 0.5); crash("async"); await fetch("a2", 0)
        async def quick(): await fetch("b1", 0); await fetch("b2", 0)
        @flow(max_parallel=2)
        async def main():
            await asyncio.gather(slow(), quick())
            futures = [charge.submit(it) for it in range(6)]
            charge.map([futures[0], "mapped"])
            [it.result() for it in futures]
            crash()
    """
    assert outcome(project, submit(project, source)) == "succeeded"
    assert Counter(Counter(project.notes()).values()) == {1: 12}


def test_a_retry_keeps_the_successful_calls_for_the_same_values(project: Project) -> None:
    source = """
        @task(replay="reuse")
        def load():
            if not os.path.exists(HOME + "/fixed"): raise OSError("the disk is full")
        @task
        def log(): note("log")
        @flow
        def main(order: int = 1):
            log(); charge(order)
            try: load()
            except OSError: charge.options(replay="run")("alarm"); raise
            charge("last")
    """
    run = submit(project, source)
    assert outcome(project, run) == "failed"
    assert task_of(project, run)["attempts"][0]["error"] == "[load#3] OSError: the disk is full"
    assert project.notes() == ["'charge' 'alarm'", "'charge' 1", "'log'"]
    project.add("fixed", "")
    assert "calls of log run again" in project.cli("retry", run, "--wait", "--yes")
    assert project.notes() == ["'charge' 'last'", "'log'"]
    assert "has completed task" in project.cli("retry", run, "--wait", "--yes", "-p", "order=2")
    assert project.notes() == ["'charge' 'last'", "'charge' 2", "'log'"]


def test_a_retry_within_its_caller_needs_consent_to_repeat_a_call(project: Project) -> None:
    source = """
        @task
        def pay(): note("paid")
        @flow(name="paying")
        def main():
            pay()
            assert not once("fails")
    """
    assert outcome(project, submit(project, source)) == "failed"
    (project.folder / "fails").unlink()
    tasks = "[{id: busy, run: sleep 600}, {id: call, workflow: paying}]"
    project.add("caller.yaml", f"on_failure: continue\ntasks: {tasks}")
    run = project.cli("submit", "caller.yaml", "-q").split()[0]
    until(lambda: project.json("get", f"task/{run}/call")["state"] == "failed")
    assert "calls of pay run again" in project.cli("retry", run, "call", code=7)
    project.cli("retry", run, "call", "--yes")
    until(lambda: project.json("get", f"task/{run}/call")["state"] == "succeeded")
    project.cli("cancel", run)
    assert project.notes() == ["'paid'"] * 3


def test_a_retry_does_not_reuse_a_call_whose_background_job_was_killed(project: Project) -> None:
    source = """
        import subprocess
        @task(replay="reuse")
        def upload():
            if once("slow"): subprocess.Popen(["sh", "-c", "sleep 600; :"])
            else: note("uploaded")
        @flow
        def main(): upload()
    """
    run = submit(project, source)
    assert outcome(project, run) == "failed"
    assert "calls of upload run again" in project.cli("retry", run, "--wait", "--yes")
    assert project.notes() == ["'uploaded'"]


@pytest.mark.parametrize(
    "given, cause",
    [
        ("download(name)", "has other contents"),
        ("open(download(name))", "has other contents"),
        ("io.StringIO(name)", "has other contents"),
        ("argparse.Namespace(name=name)", "has other contents"),
        ("{name: 1}.keys()", "has other contents"),
        ("(it for it in name)", "takes an iterator"),
    ],
)
def test_a_result_is_not_reused_for_other_contents(
    project: Project, given: str, cause: str
) -> None:
    source = f"""
        import argparse, io
        @task(replay="run")
        def download(name): Path("batch").write_text(name); return Path("batch")
        @task(replay="reuse")
        def load(batch): note("load")
        @flow
        def main():
            name = "a" if once("listing") else "b"
            load({given}); crash(); note("archive")
    """
    run = submit(project, source)
    assert outcome(project, run) == "held"
    assert cause in task_of(project, run)["note"]
    assert project.notes() == ["'load'"]


def test_equal_files_scratch_files_and_clients_resume(project: Project) -> None:
    source = """
        import argparse, io, logging, sqlite3, threading
        @task(replay="reuse")
        def load(day, scratch, *others): note(day); scratch.write_text(day)
        @flow
        def main():
            Path("batch").write_text("rows")
            client = argparse.Namespace(token=time.time(), lock=threading.Lock())
            shared = [client, sqlite3.connect(":memory:").cursor(), logging.getLogger("a")]
            for day in "abc":
                day == "c" and crash()
                load(day, Path("scratch"), Path("batch"), io.BytesIO(b"1"), *shared)
    """
    assert outcome(project, submit(project, source)) == "succeeded"
    assert project.notes() == ["'a'", "'b'", "'c'"]


@pytest.mark.parametrize("kind", ["flow", "task"])
def test_an_inner_retry_reuses_calls_and_keeps_their_keys(project: Project, kind: str) -> None:
    source = f"""
        @task(replay="reuse")
        def ship():
            note(context.idempotency_key())
            assert not once("ship")
        def body():
            assert charge(1).pop("order") == 1
            ship()
        @flow
        def main():
            order = {kind}(body, retry={{"limit": 1, "delay": "10ms"}}, replay="run")
            order(); crash(); order()
    """
    assert outcome(project, submit(project, source)) == "succeeded"
    notes = Counter(project.notes())
    assert notes.pop("'charge' 1") == 2
    assert sorted(notes.values()) == [1, 2]


@pytest.mark.parametrize(
    "body, state, ledger",
    [
        ("try: primary()\nfinally: charge(1)", "succeeded", ["'charge' 1", "'primary'"]),
        ("try: primary()\nexcept OSError: charge(1)\nlater()", "succeeded", ["'charge' 1"]),
        ("try: primary()\nexcept OSError: charge(1)\nassert not once('x')", "held", ["'charge' 1"]),
        ("try: primary()\nexcept OSError: pass\nlater()", "succeeded", ["'primary'"]),
    ],
)
def test_a_retry_after_a_handler(project: Project, body: str, state: str, ledger: list) -> None:
    source = f"""
        @task(replay="reuse")
        def primary():
            if once("primary"): raise OSError("down")
            note("primary")
        @task(replay="reuse")
        def later(): assert not once("later")
        @flow(retry={{"limit": 1, "delay": "10ms"}})
        def main():
            {body.replace(chr(10), chr(10) + " " * 12)}
    """
    assert outcome(project, submit(project, source)) == state
    assert project.notes() == ledger


@pytest.mark.parametrize("method", ["fork", "spawn"])
def test_a_pool_refuses_a_task_that_must_not_repeat(project: Project, method: str) -> None:
    source = f"""
        import multiprocessing
        @flow
        def main(): multiprocessing.get_context("{method}").Pool(1).map(charge, [1])
    """
    run = submit(project, source)
    assert outcome(project, run) == "failed"
    assert "charge must not repeat" in task_of(project, run)["attempts"][0]["error"]
    assert project.notes() == []


def test_the_values_of_a_map_are_recorded_and_returned(project: Project) -> None:
    source = """
        @task
        def double(it): note(it); return 2 * it
        @task(replay="reuse")
        def all_doubled(): return double.map([1, 2])
        @flow
        def main() -> list[int]:
            found = all_doubled(); crash(); found.result()
            return found
    """
    run = submit(project, source)
    assert outcome(project, run) == "succeeded"
    assert (task_of(project, run)["outputs"]["result"], project.notes()) == ([2, 4], ["1", "2"])


def test_a_cancelled_flow_starts_no_further_call(project: Project) -> None:
    source = """
        @task
        def wait(): Path(HOME, "waits").touch(); time.sleep(100)
        @flow
        def main():
            try: wait()
            except Exception: note("hidden")
            finally: note("finally"); charge("late")
    """
    run = submit(project, source)
    until((project.folder / "waits").exists)
    assert "wait#1()" in project.cli("describe", run)
    project.cli("cancel", run)
    assert outcome(project, run) == "cancelled"
    assert project.notes() == ["'finally'"]


def test_the_journal_has_no_secret(project: Project, tmp_path_factory) -> None:
    client = Client(project.env["QUORATE_ADDR"])
    client.request("PUT", "/v1/secrets/FLOW_TOKEN", {"value": "hunter2-hunter2"})
    source = """
        @task(replay="reuse", secrets=["FLOW_TOKEN"])
        def echo(text, fails):
            if fails: raise ValueError(text)
            return text
        @flow
        def main(): echo(echo(context.secret("FLOW_TOKEN"), False), True)
    """
    run = submit(project, source)
    assert outcome(project, run) == "failed"
    assert task_of(project, run)["calls"]["total"] == 2
    [data] = tmp_path_factory.getbasetemp().glob("flows0/node")
    files = [it for it in data.rglob("*") if it.is_file()]
    assert [it for it in files if b"hunter2-hunter2" in it.read_bytes()] == []


def test_another_worker_resumes_and_the_lost_one_starts_nothing(tmp_path: Path) -> None:
    with ExitStack() as stack:
        flags = "--no-tokens", "--no-worker", "--lease=3s"
        server = stack.enter_context(started(tmp_path / "server", "server", *flags))
        first = stack.enter_context(started(tmp_path / "a", "worker", f"--server={server.address}"))
        project = Project(tmp_path, server.address)
        source = """
            @flow(disconnect_grace="0s")
            def main():
                charge(1); charge(2)
                if once("paused"):
                    while not os.path.exists(HOME + "/go"): time.sleep(0.01)
                charge(3)
        """
        run = submit(project, source)
        until((tmp_path / "paused").exists)
        until(lambda: task_of(project, run)["calls"]["shown"][1]["state"] == "succeeded")
        first.freeze()
        project.add("go", "")
        stack.enter_context(started(tmp_path / "b", "worker", f"--server={server.address}"))
        assert outcome(project, run) == "succeeded"
        first.process.send_signal(signal.SIGCONT)
        assert [it["attempt"] for it in task_of(project, run)["calls"]["shown"]] == [1, 1, 2]
        assert project.notes() == ["'charge' 1", "'charge' 2", "'charge' 3"]


def test_a_flow_waits_for_a_call_that_nobody_awaits(project: Project) -> None:
    source = """
        import asyncio
        @task
        async def slow(): await asyncio.sleep(0.5); note("slow")
        @flow
        async def main(): asyncio.create_task(slow())
    """
    assert outcome(project, submit(project, source)) == "succeeded"
    assert len(project.notes()) == 1
