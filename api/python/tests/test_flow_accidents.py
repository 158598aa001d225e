"""Stops, outages, exits and caught failures repeat and skip no call. A ledger is the judge."""

# mypy: ignore-errors

from __future__ import annotations

import signal
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest
from cluster import started, until
from flows import outcome, submit, task_of
from project import Project


@pytest.fixture(scope="module")
def address(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    with started(tmp_path_factory.mktemp("accidents") / "node", "server", "--no-tokens") as node:
        yield node.address


@pytest.fixture
def project(tmp_path: Path, address: str) -> Project:
    return Project(tmp_path, address)


def retried(project: Project, run: str) -> str:
    return project.json("retry", run)["id"]


def test_a_call_that_ends_during_a_long_outage_is_not_repeated(tmp_path: Path) -> None:
    flags = "--no-tokens", "--no-worker", "--lease=3s"
    with ExitStack() as stack:
        with started(tmp_path / "server", "server", *flags) as server:
            stack.enter_context(started(tmp_path / "a", "worker", f"--server={server.address}"))
            project = Project(tmp_path, server.address)
            source = """
                @task
                def invoice():
                    Path(HOME, "pid").write_text(str(os.getpid()))
                    while not os.path.exists(HOME + "/go"): time.sleep(0.01)
                    note("invoice")
                @flow(replay="reuse", disconnect_grace="0s")
                def main(): invoice(); charge(1)
            """
            run = submit(project, source)
            until((tmp_path / "pid").exists)
        project.add("go", "")
        until(lambda: "lease has expired" in (tmp_path / "a.log").read_text())
        stack.enter_context(started(tmp_path / "server", "server", *flags, address=server.address))
        assert outcome(project, run) == "succeeded"
        assert task_of(project, run)["attempts_begun"] == 2
        assert project.notes() == ["'charge' 1", "'invoice'"]


@pytest.mark.parametrize(
    "body",
    [
        "def main(): return [it.exception() for it in (load.submit(1), load.submit(2))]",
        "def main(): load.map([1, 2])",
        "async def main(): await asyncio.gather(fetch(1), fetch(2))",
    ],
)
def test_calls_that_a_stop_ends_run_again(tmp_path: Path, body: str) -> None:
    with ExitStack() as stack:
        flags = "--no-tokens", "--no-worker"
        server = stack.enter_context(started(tmp_path / "server", "server", *flags))
        flags = f"--server={server.address}", "--ephemeral"
        first = stack.enter_context(started(tmp_path / "a", "worker", *flags))
        project = Project(tmp_path, server.address)
        source = f"""
            import subprocess
            @task
            def load(it):
                wait = f"trap 'exit 0' TERM; touch {{HOME}}/up{{it}}; sleep 60 & wait"
                subprocess.run(wait, shell=True) if once(f"load{{it}}") else note(it)
            @task
            async def fetch(it):
                await asyncio.sleep(60) if once(f"up{{it}}") else note(it)
            @flow(replay="reuse")
            {body}
        """
        run = submit(project, source)
        until(lambda: (tmp_path / "up1").exists() and (tmp_path / "up2").exists())
        first.process.send_signal(signal.SIGTERM)
        stack.enter_context(started(tmp_path / "b", "worker", *flags))
        assert outcome(project, run) == "succeeded"
        assert project.notes() == ["1", "2"]


@pytest.mark.parametrize("end", ["os._exit(1)", "os.abort()", "os._exit(0)"])
def test_a_retry_checks_the_open_calls_whatever_ended_the_process(project: Project, end) -> None:
    source = f"""
        @task(on_lost="hold")
        def pay(): note("pay"); {end}
        @flow(retry={{"limit": 1, "delay": "10ms"}})
        def main(): pay()
    """
    run = submit(project, source)
    assert outcome(project, run) == "held"
    assert project.notes() == ["'pay'"]
    assert "quorate decide" in project.cli("why", run)


def test_a_cancel_of_a_held_flow_is_no_consent_to_repeat_it(project: Project) -> None:
    source = """
        @task(on_lost="hold")
        def pay(): note("pay"); crash()
        @flow(replay="reuse")
        def main(): pay()
    """
    run = submit(project, source)
    assert outcome(project, run) == "held"
    project.cli("cancel", run)
    assert outcome(project, run) == "cancelled"
    assert "--yes" in project.cli("retry", run, code=7)
    assert project.notes() == ["'pay'"]


def test_no_run_is_green_with_an_open_call(project: Project) -> None:
    source = """
        @task
        def extract(): os._exit(0)
        @flow
        def main(): extract(); note("load")
    """
    run = submit(project, source)
    assert outcome(project, run) == "failed"
    assert "before these calls ended: extract" in project.cli("why", run)


def test_a_running_call_with_retry_runs_again(project: Project) -> None:
    source = """
        @task(retry=2)
        def download(): crash(); note("download")
        @flow
        def main(): download()
    """
    assert outcome(project, submit(project, source)) == "succeeded"
    assert project.notes() == ["'download'"]


@pytest.mark.parametrize("end", ["receipt()", "once('x') and os._exit(1)"])
@pytest.mark.parametrize("call", ["pay()", "pay.submit().result()"])
def test_a_fallback_never_pays_twice(project: Project, call: str, end: str) -> None:
    source = f"""
        @task
        def by_card():
            if once("card"): raise ConnectionError
            note("card")
        @task
        def by_transfer(): note("transfer")
        @task
        def receipt(): assert not once("mail")
        @flow(replay="reuse")
        def main():
            for pay in (by_card, by_transfer):
                try: {call}; break
                except ConnectionError: continue
            {end}
    """
    run = submit(project, source)
    assert outcome(project, run) == "failed"
    assert outcome(project, retried(project, run)) == "succeeded"
    assert project.notes() == ["'transfer'"]


def test_a_retry_repeats_the_failures_that_have_failed_the_flow(project: Project) -> None:
    source = """
        @task
        def mail(it):
            assert it == 2 or not once(f"mail{it}")
            note(it)
        @flow(replay="reuse")
        def main():
            errors = []
            for it in (1, 2, 3):
                try: mail(it)
                except AssertionError as error: errors.append(error)
            if errors: raise RuntimeError("some failed") from errors[0]
    """
    run = submit(project, source)
    assert outcome(project, run) == "failed"
    assert outcome(project, retried(project, run)) == "succeeded"
    assert project.notes() == ["1", "2", "3"]


def test_http_errors_and_timeouts_are_replayed(project: Project) -> None:
    source = """
        import io, threading
        from urllib.error import HTTPError
        class Response:
            def __init__(self): self.status_code, self.lock = 503, threading.Lock()
        class LibraryError(OSError):
            def __init__(self): super().__init__("busy"); self.response = Response()
        @task
        def post(): note("post"); raise HTTPError("https://x.test", 402, "no", None, io.BytesIO())
        @task
        def get(): note("get"); raise LibraryError
        @task
        async def slow(): note("slow"); await asyncio.sleep(60)
        @flow(replay="reuse")
        async def main():
            try: post()
            except HTTPError as error: seen = [error.code, str(error)]
            try: get()
            except LibraryError as error: seen.append(error.response.status_code)
            try: await asyncio.wait_for(slow(), 1)
            except asyncio.TimeoutError: charge(1)
            crash(); note(*seen)
    """
    run = submit(project, source)
    assert outcome(project, run) == "succeeded"
    calls = ["'charge' 1", "'get'", "'post'", "'slow'"]
    assert project.notes() == [*calls, "402 'HTTP Error 402: no' 503"]
    log = project.cli("logs", run, "main", "--attempt=1")
    assert "[post#1] Traceback" in log and "[post#1] urllib.error.HTTPError" in log


def test_a_changed_file_holds_before_a_new_effect(project: Project) -> None:
    source = """
        @task(replay="run")
        def download(): Path("p.csv").write_text("bad" if once("a") else "good"); return "p.csv"
        @task
        def parse(file): return Path(file).read_text()
        @flow(replay="reuse")
        def main(): price = parse(download()); crash(); charge(price)
    """
    assert outcome(project, submit(project, source)) == "held"
    assert project.notes() == []


@pytest.mark.parametrize("method", ["fork", "spawn"])
def test_a_call_in_a_child_process_holds_a_restart(project: Project, method: str) -> None:
    source = f"""
        import multiprocessing
        @task
        def mail(it): note(it)
        @flow(replay="reuse")
        def main():
            charge(0); multiprocessing.get_context("{method}").Pool(2).map(mail, [1, 2]); crash()
    """
    run = submit(project, source)
    assert outcome(project, run) == "held"
    assert project.notes() == ["'charge' 0", "1", "2"]


def test_an_exit_ends_only_its_call(project: Project) -> None:
    source = """
        import sys
        @task(retry={"limit": 1, "delay": "1ms"})
        def extract(code): sys.exit(code if code == 3 or once("exit") else 0)
        @flow
        def main():
            note(extract(1), extract.map([0]))
            try: extract(3)
            except Exception as error: note(error.code)
    """
    assert outcome(project, submit(project, source)) == "succeeded"
    assert project.notes() == ["3", "None [None]"]


def test_each_call_has_its_own_key_in_threads_and_processes(project: Project) -> None:
    source = """
        import subprocess, threading
        from concurrent.futures import ProcessPoolExecutor, ThreadPoolExecutor
        def key(): return context.idempotency_key()
        @task
        def pay(it, threads, processes, gate):
            gate.wait()
            seen = [key(), threads.submit(key).result(), processes.submit(key).result()]
            thread = threading.Thread(target=lambda: seen.append(key()))
            thread.start(); thread.join()
            seen.append(subprocess.getoutput("echo $QUORATE_IDEMPOTENCY_KEY"))
            gate.wait()
            return seen
        @flow
        def main():
            with ThreadPoolExecutor(1) as threads, ProcessPoolExecutor(1) as processes:
                found = pay.map([1, 2], threads, processes, threading.Barrier(2))
            note(*(len(set(it)) for it in found), len({key(), *found[0], *found[1]}))
    """
    assert outcome(project, submit(project, source)) == "succeeded"
    assert project.notes() == ["1 1 3"]


def test_a_cancel_runs_finally_in_mapped_calls(project: Project) -> None:
    source = """
        @task
        def export(it):
            try: Path(HOME, f"up{it}").touch(); time.sleep(60)
            finally: time.sleep(0.2); note(it)
        @flow
        def main(): export.map([1, 2])
    """
    run = submit(project, source)
    until(lambda: all((project.folder / it).exists() for it in ("up1", "up2")))
    assert "export#2(2) [1]" in project.cli("describe", run)
    project.cli("cancel", run)
    assert outcome(project, run) == "cancelled"
    assert project.notes() == ["1", "2"]


def test_a_retry_sees_a_corrected_variable(project: Project) -> None:
    source = """
        def read(): return context.variable("rate"), context.variable("unset", 7)
        @flow
        def main(rate: str = expr("vars.rate"), given: str = expr("vars.rate")):
            note(*read(), rate, given); assert not once("x")
    """
    project.cli("variable", "set", "rate", "high")
    run = submit(project, source, "-p", "given=own")
    assert outcome(project, run) == "failed"
    project.cli("variable", "set", "rate", "low")
    assert outcome(project, retried(project, run)) == "succeeded"
    assert project.notes() == ["'high' 7 'high' 'own'", "'low' 7 'low' 'own'"]


def test_later_flows_start_from_cached_bytecode(project: Project) -> None:
    source = """
        import importlib.util, sys
        @flow
        def main():
            cached = importlib.util.cache_from_source(sys.modules["quorate._flow.runner"].__file__)
            note(os.path.isfile(cached) and "/.cache/quorate/" in os.path.realpath(cached))
    """
    for _ in range(2):
        assert outcome(project, submit(project, source)) == "succeeded"
    assert "True" in project.notes()


def test_a_map_reads_its_shared_argument_once(project: Project) -> None:
    source = """
        reads = []
        class Rates(dict):
            def copy(self): reads.append(1); return super().copy()
        @task
        def price(it, rates): return it
        @flow(replay="reuse")
        def main(): price.map(range(20), [Rates(a=1)]); note(len(reads))
    """
    assert outcome(project, submit(project, source)) == "succeeded"
    assert project.notes() == ["1"]
