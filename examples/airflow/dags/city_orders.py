"""An Airflow 3 DAG with a parameter, mapping, a branch and a template.

quorate airflow run examples/airflow city_orders --logical-time 2026-03-02 -p goal=5
"""

# mypy: disable-error-code="import-not-found"
from __future__ import annotations

from airflow.providers.standard.operators.bash import BashOperator
from airflow.sdk import DAG, get_current_context, task

ORDERS = ["Berlin", "Lyon", "Berlin", "Osaka", "Lyon", "Berlin"]


@task
def cities() -> list[str]:
    return sorted(set(ORDERS))


@task(retries=2)
def count(city: str) -> int:
    return ORDERS.count(city)


@task.branch
def compare(counts: list[int]) -> str:
    return "reached" if sum(counts) >= get_current_context()["params"]["goal"] else "missed"


with DAG("city_orders", schedule="30 6 * * *", params={"goal": 10}):
    command = "echo 'goal of {{ params.goal }} orders {{ task.task_id }} on {{ ds }}'"
    reports = [BashOperator(task_id=name, bash_command=command) for name in ("reached", "missed")]
    compare(count.expand(city=cities())) >> reports
