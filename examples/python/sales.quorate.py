"""Counts the orders of each shop in parallel, and writes a report.

quorate run examples/python/sales.quorate.py -p title=Monday
"""

import csv
from pathlib import Path

from quorate import context, task, workflow


def read_orders() -> list[dict[str, str]]:
    with open(Path(__file__).with_name("orders.csv"), encoding="utf-8", newline="") as file:
        return list(csv.DictReader(file))


@task
def shops() -> list[str]:
    return sorted({order["shop"] for order in read_orders()})


@task(retry=2)
def count(shop: str) -> int:
    return sum(order["shop"] == shop for order in read_orders())


@task
def report(names: list[str], counts: list[int], title: str) -> Path:
    lines = [f"{title} sales of {context.date()}: {sum(counts)} orders"]
    lines += [f"{name}: {orders}" for name, orders in zip(names, counts)]
    path = Path("report.txt")
    path.write_text("\n".join(lines), encoding="utf-8")
    return path


@task
def publish(file: Path) -> None:
    print(file.read_text(encoding="utf-8"))


@workflow(schedule="0 2 * * *", files=["orders.csv"])
def sales(title: str = "Daily") -> None:
    """Reports the orders of each shop."""
    names = shops()
    publish(report(names, count.map(names), title))
