"""A workflow written against the Python package of version 0.3.0. Do not adapt it to a change."""

from pathlib import Path

from quorate import context, expr, step, task, workflow


@task
def names() -> list[str]:
    return ["Berlin", "Lyon"]


@task(retry=1)
def count(name: str, factor: int) -> int:
    return len(name) * factor


@task(secrets=["API_TOKEN"], connections=["warehouse"])
def report(counts: list[int], region: str, note: Path) -> None:
    host, secret = context.connection("warehouse").host, context.secret("API_TOKEN")
    print(context.date(), sum(counts), region, note.read_text().strip(), host, len(secret))


@task(exit_codes={"skip": 99})
def unneeded() -> None:
    context.skip()


@workflow(timezone="UTC")
def shops(factor: int = 1) -> None:
    noted = step("note", run="echo noted > note.txt", artifacts=["note.txt"])
    counts = count.map(names(), factor)
    report.options(when=factor > 0)(counts, expr("vars.region"), noted.file("note.txt"))
    unneeded()
