"""A DAG with XComs, mapping and a branch on three nodes, judged by the ledger of its tasks."""

from __future__ import annotations

import fcntl
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest
from cluster import Node, started, until

from .harness import Airflow, Json
from .user import User

SALES = """
    @task(queue="a")
    def extract():
        note("extract")
        return [str(n) * 1_000_000 for n in (1, 2)]
    @task(queue="b", retries=1, retry_delay=1)
    def load(text):
        if text[0] == "2":
            wait_for("gate")
        note("load", text[0])
        return int(text[0]) * len(text)
    @task.branch
    def choose(sizes):
        note("choose")
        return "large" if sum(sizes) > 100 else "small"
    @task
    def report(sizes, ti):
        note(ti.task_id, list(sizes), [text[-1] for text in ti.xcom_pull("extract")])
    with DAG("sales"):
        sizes = load.expand(text=extract())
        choose(sizes) >> [report.override(task_id=it)(sizes) for it in ("large", "small")]
"""
LARGE = "large [1000000, 2000000] ['1', '2']"
WHOLE = ["choose", "extract", LARGE, "load 1", "load 2"]
DATE = "2026-03-02"
REPAIR = ["repair", "sales", f"--from={DATE}", f"--to={DATE}", "--yes", "--wait"]


class Site(User):
    """Three nodes. The first leads and runs `extract`, and a separate worker runs `load`."""

    def __init__(self, folder: Path, airflow: Airflow, stack: ExitStack) -> None:
        super().__init__(folder, airflow)
        self.stack = stack
        self.leader = self.start("a", "server", "--no-tokens", "--label=group=a")
        flags = ["--no-tokens", "--no-worker", f"--join={self.leader.address}"]
        nodes = [self.leader, *(self.start(name, "server", *flags) for name in "bc")]
        self.env["QUORATE_ADDR"] = ",".join(node.address for node in nodes)
        self.worker = self.add_worker("first")
        until(lambda: sum(it["voter"] for it in self.json("cluster", "status")["members"]) == 3)
        self.cli("namespace", "create", "shop")
        self.env["QUORATE_NAMESPACE"] = "shop"

    def start(self, name: str, role: str, *flags: str) -> Node:
        node = started(self.folder / name, role, f"--name={name}", "--trust-namespace=shop", *flags)
        return self.stack.enter_context(node)

    def add_worker(self, name: str) -> Node:
        return self.start(name, "worker", "--label=group=b", f"--server={self.env['QUORATE_ADDR']}")

    def deploy(self, source: str) -> None:
        self.dag("sales", source)
        self.apply()

    def run_to_gate(self) -> None:
        """Start a run, and wait until only the second item is running."""
        self.deploy(SALES)
        self.cli("submit", "sales", f"--logical-time={DATE}")
        until(lambda: self.states().get("extract") == "succeeded")
        until(lambda: self.waiting("gate"))
        items = next(it for it in self.tasks("@last") if it["id"] == "load")["runs"][0]["run"]
        until(lambda: self.states(items)["load.0"] == "succeeded")

    def tasks(self, run: str) -> list[Json]:
        return list(self.json("ls", "tasks", run)["items"])

    def states(self, run: str = "@last") -> dict[str, str]:
        return {it["id"]: it["state"] for it in self.tasks(run)}

    def is_waiter_dead(self) -> bool:
        with (self.folder / "gate.waiting").open() as file:
            try:
                fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
            except BlockingIOError:
                return False
        return True


@pytest.fixture
def site(tmp_path: Path, airflow: Airflow) -> Iterator[Site]:
    with ExitStack() as stack:
        yield Site(tmp_path, airflow, stack)


@pytest.mark.long
def test_a_dag_survives_the_loss_of_the_leader_and_can_be_repaired(site: Site) -> None:
    site.run_to_gate()
    members = site.json("cluster", "status")["members"]
    first = next(it for it in members if it["address"] == site.leader.address)
    if not first["leader"]:
        site.cli("cluster", "leader", "transfer", f"--to={first['id']}")
    site.leader.process.kill()
    site.add("gate", "")
    site.cli("wait", "@last")
    assert site.notes() == WHOLE
    assert site.states()["small"] == "skipped"
    site.cli(*REPAIR, "--task=large")
    assert site.notes() == [LARGE]


@pytest.mark.long
def test_a_lost_task_dies_and_runs_on_another_worker(site: Site) -> None:
    site.run_to_gate()
    site.worker.process.kill()
    site.add_worker("second")
    until(lambda: site.waiting("gate") == 2)
    site.add("gate", "")
    site.cli("wait", "@last")
    assert site.notes() == WHOLE


@pytest.mark.long
def test_cancel_kills_the_task_and_retry_finishes_the_run(site: Site) -> None:
    site.run_to_gate()
    assert not site.is_waiter_dead()
    site.cli("cancel", "@last")
    site.cli("wait", "@last", code=4)
    assert site.is_waiter_dead()
    assert site.notes() == ["extract", "load 1"]
    site.add("gate", "")
    site.cli("retry", "@last", "--wait")
    assert site.notes() == ["choose", LARGE, "load 2"]


@pytest.mark.long
def test_retry_and_repair_run_a_fixed_version_with_the_old_xcoms(site: Site) -> None:
    site.add("gate", "")
    site.deploy(SALES.replace('wait_for("gate")', "1 / 0"))
    site.cli("submit", "sales", f"--logical-time={DATE}", "--wait", code=3)
    assert site.notes() == ["extract", "load 1"]
    site.deploy(SALES)
    site.cli("retry", "@last", "--wait", code=3)
    assert site.notes() == []
    site.cli("retry", "@last", "--version=latest", "--wait")
    assert site.notes() == ["choose", LARGE, "load 2"]
    site.deploy(SALES.replace(" * len(text)", ""))
    site.cli(*REPAIR, "--task=load")
    assert site.notes() == ["choose", "load 1", "load 2", "small [1, 2] ['1', '2']"]
    site.cli(*REPAIR, "--task=large")
    assert site.notes() == []


ALERTING = """
    from datetime import timedelta
    alert = {{"on_failure_callback": lambda it: note(it["ti"].task_id, it["exception"])}}
    with DAG("sales", default_args=alert, dagrun_timeout={}):
        task(wait_for, queue="b")("gate") >> task(note)("never")
"""


@pytest.mark.long
def test_a_task_that_is_lost_or_outlasts_its_run_still_alerts(site: Site) -> None:
    site.deploy(ALERTING.format("timedelta(seconds=5)"))
    site.cli("submit", "sales", "--wait", code=5)
    assert site.notes() == ["wait_for the run exceeded its dagrun_timeout"]

    site.deploy(ALERTING.format("None"))
    before = site.waiting("gate")
    site.cli("submit", "sales")
    until(lambda: site.waiting("gate") > before)
    site.worker.process.kill()
    site.cli("wait", "@last", code=3)
    assert site.notes() == ["wait_for the task's worker was lost"]
