"""The times at which DAGs run, and the dates that their tasks see."""

from __future__ import annotations

import json
from pathlib import Path

import pytest
from cluster import until

from .harness import Airflow, Quorate, write_files

REFUSED = {
    "custom": "custom timetable Own",
    "continuous": "ContinuousTimetable",
    "months": "not a fixed number",
    "unlike crons": "cannot be written as one",
    "twice in the gap": "clock change of 2024-03-31",
    "hourly on weekdays": "clock change of 2024-03-31",
    "task start": "task late has its own start_date",
}
# The clock changes by half an hour, and Airflow runs once at half past.
REFUSED_IN_ALL = {
    f"Australia/Lord_Howe {day} @hourly{kind}": "clock change"
    for day in ("2024-04-07", "2024-10-06")
    for kind in ("", " interval")
} | {
    # Airflow drops the interval that starts at the clock change.
    f"{change} */30 0-4 * * * interval": "clock change"
    for change in (
        "Europe/Paris 2024-03-31",
        "America/New_York 2024-03-10",
        "America/Santiago 2024-09-08",
    )
}


@pytest.mark.parametrize("size", ["sample", pytest.param("all", marks=pytest.mark.long)])
def test_scheduled_runs_equal_the_timetable(airflow: Airflow, quorate: Quorate, size: str) -> None:
    program = Path(__file__).with_name("timetables.py")
    output = airflow.script(program, quorate.address, quorate.namespace, size)
    result = json.loads(output.splitlines()[-1])
    for name, runs in result["airflow"].items():
        assert result["quorate"][name] == runs, name
        assert bool(runs) != name.startswith("nothing"), name
    refused = {**REFUSED, **(REFUSED_IN_ALL if size == "all" else {})}
    if airflow.version >= "3.4":
        # This release follows the pattern, so its runs were compared above.
        del refused["hourly on weekdays"]
    assert set(result["refused"]) == set(refused)
    for name, words in refused.items():
        assert words in result["refused"][name]


DAG = """
    import os
    import pendulum
    from airflow.sdk import DAG, task

    start = pendulum.datetime(2024, 3, 29, tz="Europe/Paris")
    with DAG(
        "daily", schedule="30 2 * * *", start_date=start, end_date=start.add(days={days}),
        catchup=True, max_active_runs=1,
    ):
        @task
        def first():
            pass

        @task
        def write(**context):
            times = [context[it] for it in ("logical_date", "data_interval_start", "data_interval_end")]
            with open("{ledger}", "a") as out:
                print(context["run_id"], *(it.strftime("%dT%H:%M") for it in times), file=out)
            assert not os.path.exists("{ledger}.broken")

        first() >> write()
"""


class Daily:
    """A DAG with data intervals across a clock change, whose last task writes down its dates."""

    def __init__(self, airflow: Airflow, quorate: Quorate, folder: Path) -> None:
        self.airflow, self.quorate, self.folder = airflow, quorate, folder
        self.ledger, self.broken = folder / "ledger", folder / "ledger.broken"
        self.env = {"AIRFLOW__SCHEDULER__CREATE_CRON_DATA_INTERVALS": "True"}

    def apply(self, days: int) -> Path:
        source = DAG.format(days=days, ledger=self.ledger)
        dags = write_files(self.folder / "dags", {"daily.py": source})
        venv = f"--worker-venv={self.airflow.venv}"
        self.quorate.cli("airflow", "apply", dags, venv, env=self.airflow.env(**self.env))
        return dags

    def new_lines(self) -> list[str]:
        for run in self.quorate.items("/v1/runs"):
            self.quorate.outcome(run["id"])
        lines = self.ledger.read_text().splitlines()
        self.ledger.write_text("")
        return lines

    def caught_up(self) -> list[str]:
        def is_done() -> bool:
            for run in self.quorate.items("/v1/runs"):
                self.quorate.outcome(run["id"])
            return not self.quorate.client.request("GET", "/v1/schedules/daily/backlog")["items"]

        until(is_done)
        return self.new_lines()


@pytest.mark.long
def test_catch_up_runs_each_date_once(airflow: Airflow, quorate: Quorate, tmp_path: Path) -> None:
    daily = Daily(airflow, quorate, tmp_path)
    daily.apply(days=3)
    quorate.cli("backfill", "daily", "--at=2024-03-31T03:30", "--wait")
    assert daily.new_lines() == ["backfill__2024-03-31T01:30:00+00:00 30T01:30 30T01:30 31T01:30"]

    quorate.cli("schedule", "resume", "daily")
    assert daily.caught_up() == [
        "scheduled__2024-03-30T01:30:00+00:00 29T01:30 29T01:30 30T01:30",
        "scheduled__2024-04-01T00:30:00+00:00 31T01:30 31T01:30 01T00:30",
    ]

    daily.broken.touch()
    daily.apply(days=4)
    added = ["scheduled__2024-04-02T00:30:00+00:00 01T00:30 01T00:30 02T00:30"]
    assert daily.caught_up() == added

    daily.broken.unlink()
    quorate.client.wait_repair(quorate.client.repair("daily", "2024-03-01", "2024-04-30"))
    assert daily.new_lines() == added


@pytest.mark.long
@pytest.mark.parametrize("date", ["2024-03-30T01:30:00+00:00", "2024-03-30T12:00:00+00:00"])
def test_manual_run_keeps_its_dates_when_repeated(
    airflow: Airflow, quorate: Quorate, tmp_path: Path, date: str
) -> None:
    daily = Daily(airflow, quorate, tmp_path)
    airflow.dag_test(daily.apply(days=3), logical_date=date, env=daily.env)
    [expected] = daily.new_lines()
    daily.broken.touch()
    run = quorate.client.submit("daily", logical_time=date)
    [line] = daily.new_lines()
    assert line.startswith("manual__")
    assert line.split()[1:] == expected.split()[1:]

    quorate.cli("retry", run)
    assert daily.new_lines() == [line]
    daily.broken.unlink()
    quorate.client.wait_repair(quorate.client.repair("daily", date, date))
    assert daily.new_lines() == [line]
