"""Random DAGs end as under `dag.test()`. QUORATE_TEST_SEEDS=FIRST-LAST selects the long test's seeds.

A result is the run's state, the state of each task instance, and a ledger of every start with the
values that it received. If the results differ, Airflow runs once more with other task durations,
and must then give exactly our result.
"""

from __future__ import annotations

import json
import os
import shutil
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from pathlib import Path

import pytest
from cluster import started

from . import random_dags, replay
from .harness import Airflow, Json, Outcome, Quorate, assert_same, refusals, write_files
from .task_order import Scheduler, fold

SEEDS = range(300)
# Between them: a branch, a failed teardown, and a mapping over a task that failed in part.
QUICK_SEEDS = [276, 287]
REFUSED_SHARE_MAX = 0.05
BATCH = 20


@pytest.fixture
def quorate(tmp_path: Path) -> Iterator[Quorate]:
    """Warm starts need isolation, under which only the default namespace can write the ledgers."""
    with started(tmp_path / "data", "server", "--no-tokens", isolation="namespace") as server:
        yield Quorate(server.address, "default", tmp_path)


@dataclass
class Trial:
    airflow: Airflow
    seeds: Iterable[int]
    root: Path

    def __post_init__(self) -> None:
        self.version = tuple(int(it) for it in self.airflow.version.split("."))
        self.nodes = {f"seed_{it}": random_dags.draw(it, self.version) for it in self.seeds}
        source = "# An Airflow DAG.\nfrom random_dags import build\ndag = build({}, {})\n"
        files = {f"seed_{it}.py": source.format(it, self.version) for it in self.seeds}
        files[".airflowignore"] = "random_dags.py\nreplay.py\n"
        self.folder = write_files(self.root / "dags", files)
        for module in (random_dags, replay):
            shutil.copy(str(module.__file__), self.folder)

    def conf(self, side: str) -> dict[str, Json]:
        return {it: {"ledger": str(self.root / f"{it}.{side}")} for it in self.nodes}

    def ledger(self, side: str, dag: str) -> list[str]:
        file = self.root / f"{dag}.{side}"
        return sorted(file.read_text().splitlines()) if file.exists() else []

    def folded(self, outcomes: dict[str, Outcome]) -> dict[str, Outcome]:
        for dag, outcome in outcomes.items():
            outcome.tasks = fold(self.nodes[dag], outcome.tasks)
        return outcomes

    def in_airflow(self, side: str, ids: Iterable[str]) -> dict[str, Outcome]:
        return self.folded(self.airflow.dag_test(self.folder, ids, conf=self.conf(side)))

    def compare(self, quorate: Quorate, ids: list[str]) -> list[str]:
        """Returns the DAGs whose result depends on the order of their tasks."""
        quorate.apply(self.airflow, self.folder, ids)
        ours: dict[str, Outcome] = {}
        for at in range(0, len(ids), BATCH):
            ours |= self.folded(quorate.run_all(ids[at : at + BATCH], conf=self.conf("ours")))
        theirs = self.in_airflow("first", ids)
        ledgers = {it: self.ledger("ours", it) for it in ids}
        assert any(ledgers.values()), ours
        orders = {}
        for dag in ids:
            if (ours[dag], ledgers[dag]) != (theirs[dag], self.ledger("first", dag)):
                ran = {(it[0], it[1]) for it in map(json.loads, ledgers[dag])}
                order = Scheduler(self.nodes[dag], self.version).find_order(ours[dag].tasks, ran)
                if order is not None:
                    orders[dag] = order
        if orders:
            source = f"# For Airflow's DAGs.\nimport replay\nreplay.install({orders})\n"
            write_files(self.folder, {"order.py": source})
            theirs |= self.in_airflow("second", orders)
        assert_same(theirs, ours)
        assert ledgers == {it: self.ledger("second" if it in orders else "first", it) for it in ids}
        return list(orders)


def test_a_few_random_dags(airflow: Airflow, quorate: Quorate, tmp_path: Path) -> None:
    trial = Trial(airflow, QUICK_SEEDS, tmp_path)
    trial.compare(quorate, list(trial.nodes))


@pytest.mark.long
def test_many_random_dags(each_airflow: Airflow, quorate: Quorate, tmp_path: Path) -> None:
    chosen = [int(it) for it in os.environ.get("QUORATE_TEST_SEEDS", "").split("-") if it]
    seeds = range(chosen[0], chosen[-1] + 1) if chosen else SEEDS
    trial = Trial(each_airflow, seeds, tmp_path)
    refused = refusals(each_airflow.check(trial.folder))
    assert refused.keys() <= trial.nodes.keys(), refused
    # The share in a short range says little, so such a range gets the allowance of the full one.
    assert len(refused) <= REFUSED_SHARE_MAX * max(len(seeds), len(SEEDS)), refused
    reordered = trial.compare(quorate, [it for it in trial.nodes if it not in refused])
    print(f"{len(seeds)} DAGs, {len(refused)} refused, {len(reordered)} replayed: {reordered}")
