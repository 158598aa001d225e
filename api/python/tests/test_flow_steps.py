"""A flow waits for tasks of any kind and for workflows, on a single slot. A ledger is the judge."""

# mypy: ignore-errors

from __future__ import annotations

import signal
import sqlite3
from collections.abc import Iterator
from contextlib import ExitStack, closing
from pathlib import Path
from textwrap import dedent

import pytest
from cluster import started, until
from flows import HEAD, outcome, submit, task_of
from project import FILE, Project

from quorate.client import Client


@pytest.fixture(scope="module")
def address(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    folder = tmp_path_factory.mktemp("steps")
    Project(folder).cli("secret", "new-key", "keys")
    flags = "--no-tokens", f"--secret-keys={folder}/keys"
    with started(folder / "node", "server", *flags, slots=1) as node:
        yield node.address


@pytest.fixture
def project(tmp_path: Path, address: str) -> Project:
    return Project(tmp_path, address)


def deploy(project: Project, source: str) -> str:
    project.write(HEAD + dedent(source))
    project.cli("apply", FILE)
    return project.json("submit", "main")["id"]


def step_run(project: Project, run: str) -> str:
    def runs() -> list[str]:
        calls = task_of(project, run).get("calls", {"shown": []})["shown"]
        return [it["run"] for it in calls if "run" in it and it["state"] == "running"]

    until(runs)
    return runs()[0]


def test_steps_run_once_and_keep_data_as_text(project: Project) -> None:
    source = """
        from quorate import StepFailed
        @flow
        def main():
            odd = "".join(["${", "{ run.id }} $HOME {{ x }}"])
            url = f"sqlite://{HOME}/shop.db"
            step("make", sql={"connection": url, "query": "create table t (v)"})
            step("add", sql={"connection": url, "query": "insert into t values (:v)", "params": {"v": odd}})
            crash("1")
            said = step("say", run='echo "::output day=$DAY"', env={"DAY": "${{ ds }}"})
            try: step("bad", run=f"echo bad >> {HOME}/ledger; echo broken >&2; exit 3")
            except StepFailed as error: message = str(error)
            crash("2")
            note(said.state, said.outputs["day"] == str(context.date()), "broken" in message)
    """
    assert outcome(project, submit(project, source)) == "succeeded"
    assert project.notes() == ["'succeeded' True True", "bad"]
    with closing(sqlite3.connect(project.folder / "shop.db")) as database:
        assert database.execute("select v from t").fetchall() == [("${{ run.id }} $HOME {{ x }}",)]


CALLEE = """
    @task
    def first(n: int) -> int: note("first"); return 2 * n
    @task(timeout="1m")
    def second(n: int) -> int: assert not os.path.exists(HOME + "/down"); return n + 1
    @workflow
    def double(n: int) -> int: return second(first(n))
    @flow
    def main(): note(double(20))
"""


def test_a_local_run_calls_a_workflow(tmp_path: Path) -> None:
    project = Project(tmp_path)
    project.run(HEAD + dedent(CALLEE))
    assert project.notes() == ["'first'", "41"]


def test_a_retry_resumes_the_called_workflow(project: Project) -> None:
    project.add("down", "")
    run = deploy(project, CALLEE)
    assert outcome(project, run) == "failed"
    project.write(HEAD + dedent(CALLEE).replace('"/down"', '"/gone"'))
    project.cli("apply", FILE)
    latest = "retry", run, "--version=latest"
    assert "the successful calls of double run again" in project.cli(*latest, code=None)
    assert outcome(project, project.json("retry", run)["id"]) == "succeeded"
    assert project.notes() == ["'first'", "41"]


@pytest.mark.parametrize("inner, outer", [(2, 0), (0, 2)])
def test_the_tries_of_a_step_are_counted_and_share_a_key(project: Project, inner, outer) -> None:
    source = f"""
        @flow(retry={{"limit": {inner}, "delay": "1ms"}})
        def send():
            step("a", run=f"echo $QUORATE_IDEMPOTENCY_KEY >> {{HOME}}/ledger; false", suspend=True)
        @flow(retry={{"limit": {outer}, "delay": "1ms"}})
        def main(): step("pause", delay="10ms"); send()
    """
    assert outcome(project, deploy(project, source)) == "failed"
    keys = project.notes()
    assert keys == keys[:1] * 3


def test_a_lost_step_raises_and_is_not_repeated(tmp_path: Path) -> None:
    source = """
        from quorate import StepFailed
        @flow(retry={"limit": 1, "delay": "1ms"})
        def main():
            script = f"echo once >> {HOME}/ledger; sleep 60"
            try: step("a", run=script, on_lost="fail", suspend=True)
            except StepFailed as error: note(error.state); raise
    """
    with started(tmp_path / "server", "server", "--no-tokens", "--no-worker") as server:
        project = Project(tmp_path, server.address)
        with started(tmp_path / "a", "worker", f"--server={server.address}") as worker:
            run = submit(project, source)
            until((tmp_path / "ledger").exists)
            until(lambda: "ended_at" in task_of(project, run)["attempts"][0])
            worker.process.send_signal(signal.SIGINT)
            worker.process.wait(60)
        with started(tmp_path / "b", "worker", f"--server={server.address}"):
            assert outcome(project, run) == "held"
    assert project.notes() == ["'lost'", "once"]


def test_an_inner_retry_resumes_its_step(project: Project) -> None:
    source = """
        @flow(retry={"limit": 1, "delay": "1ms"})
        def send():
            script = f"echo $I >> {HOME}/ledger; test $I = a || test -e {HOME}/up || ! touch {HOME}/up"
            step("each", for_each=["a", "b"], env={"I": "${{ item }}"}, run=script)
        @flow
        def main(): send()
    """
    assert outcome(project, deploy(project, source)) == "succeeded"
    assert project.notes() == ["a", "b", "b"]


def test_a_polling_loop_ends(project: Project) -> None:
    source = """
        @task(replay="run")
        def is_ready(): return context.attempt() > 2
        @flow
        def main():
            while not is_ready(): step("pause", delay="1s", suspend=True)
            charge(1)
    """
    assert outcome(project, submit(project, source)) == "succeeded"
    assert project.notes() == ["'charge' 1"]


def test_a_step_cannot_use_the_pool_of_its_flow(project: Project) -> None:
    project.cli("pool", "set", "db", "1")
    run = submit(project, "@flow(pool='db')\ndef main(): step('a', run='true', pool='db')")
    assert outcome(project, run) == "failed"
    assert "its flow holds pool db" in task_of(project, run)["attempts"][0]["error"]


def test_a_workflow_returns_the_declared_types(project: Project) -> None:
    source = """
        @task
        def check() -> bool: return False
        @workflow
        def checks() -> dict[str, bool]: return {"ok": check()}
        @flow
        def main(): note(checks())
    """
    assert outcome(project, deploy(project, source)) == "succeeded"
    assert project.notes() == ["{'ok': False}"]


@pytest.mark.parametrize("replay, state", [("reuse", "held"), ("run", "succeeded")])
def test_a_retry_after_a_cleanup_is_held(project: Project, replay: str, state: str) -> None:
    source = f"""
        @flow(retry={{"limit": 1, "delay": "1ms"}})
        def main():
            charge(1)
            try: step("ship", run=f"test -e {{HOME}}/up || ! touch {{HOME}}/up")
            except Exception: step("undo", run="true", replay="{replay}"); raise
    """
    assert outcome(project, submit(project, source)) == state


def test_flows_that_call_each_other_finish_on_one_slot(project: Project) -> None:
    source = """
        @flow
        def main(depth: int = 2):
            if depth: step("inner", workflow={"name": "main", "params": {"depth": depth - 1}})
            note(depth)
    """
    assert outcome(project, deploy(project, source)) == "succeeded"
    assert project.notes() == ["0", "1", "2"]


def test_a_restart_rejoins_its_step(project: Project) -> None:
    source = """
        import threading
        @flow
        def main():
            def crash_later():
                while not os.path.exists(HOME + "/ledger"): time.sleep(0.01)
                crash()
            threading.Thread(target=crash_later, daemon=True).start()
            step("slow", run=f"echo slow >> {HOME}/ledger; sleep 3")
    """
    run = submit(project, source)
    assert outcome(project, run) == "succeeded"
    assert (project.notes(), task_of(project, run)["attempts_begun"]) == (["slow"], 2)


@pytest.mark.parametrize("suspend", [False, True])
def test_a_cancel_reaches_the_step_and_waits_for_it(project: Project, suspend: bool) -> None:
    script = f"trap 'sleep 1; echo end >> {project.folder}/ledger; exit 1' TERM"
    source = f"""
        @flow
        def main():
            step("slow", run=f"{script}; touch {{HOME}}/up; sleep 60 & wait", suspend={suspend})
    """
    run = submit(project, source)
    until((project.folder / "up").exists)
    project.cli("cancel", run)
    assert outcome(project, run) == "cancelled"
    assert project.notes() == ["end"]


def test_a_suspended_flow_outlives_its_worker(tmp_path: Path) -> None:
    with ExitStack() as stack:
        flags = "--no-tokens", "--no-worker"
        server = stack.enter_context(started(tmp_path / "server", "server", *flags))
        project = Project(tmp_path, server.address)
        source = """
            @flow
            def main():
                charge(1)
                try: step("ok", approval="Pay?", suspend=True)
                finally: note("finally")
                charge(2)
        """
        with started(tmp_path / "a", "worker", f"--server={server.address}"):
            run = submit(project, source)
            child = step_run(project, run)
            assert child in project.cli("ls", f"--of={run}", "-q")
            assert "waits for approval" in project.cli("why", run)
            until(lambda: "ended_at" in task_of(project, run)["attempts"][0])
            [worker] = Client(server.address).request("GET", "/v1/workers")["items"]
            assert (worker["running"], project.notes()) == (0, ["'charge' 1"])
            project.cli("worker", "drain", str(worker["id"]))
        stack.enter_context(started(tmp_path / "b", "worker", f"--server={server.address}"))
        project.cli("approve", run, "ok")
        assert outcome(project, run) == "succeeded"
        assert project.notes() == ["'charge' 2", "'finally'"]


@pytest.mark.parametrize(
    "body, message",
    [
        ("plain(); step('a', run='true', suspend=True)", "earlier call of plain"),
        ("step('a', run='true', secrets=['OTHER'])", 'add secrets=["OTHER"] to @flow'),
        ("step('a', sql={'connection': 'shop', 'query': 'select 1'})", 'connections=["shop"]'),
        ("step('a', run='echo ' + context.secret('OWN'))", "contain a secret"),
        ("step('a', run=f'echo ${{{{ ds }}}} {HOME}')", "in a computed string"),
        ("step('a', rn='true')", "rn"),
    ],
)
def test_a_step_is_refused(project: Project, body: str, message: str) -> None:
    for name in ("OWN", "OTHER"):
        value = {"value": f"hunter2-{name}"}
        Client(project.env["QUORATE_ADDR"]).request("PUT", f"/v1/secrets/{name}", value)
    source = f"""
        @task
        def plain(): pass
        @flow(secrets=["OWN"])
        def main(): step("own", run='test -n "$OWN"'); {body}
    """
    run = submit(project, source)
    assert outcome(project, run) == "failed"
    task = task_of(project, run)
    assert task["calls"]["shown"][0]["state"] == "succeeded"
    assert message in task["attempts"][0]["error"]
    assert len([it for it in task["calls"]["shown"] if "run" in it]) == 1
