"""A program written against the Python package of version 0.3.0. Do not adapt it to a change.

`tests/compat/client_3.rs` runs it against the stored cluster of that release.
"""

import contextlib
import io
from datetime import date
from pathlib import Path
from tempfile import NamedTemporaryFile

from quorate import context
from quorate.client import ApiError, Applied, Client, RunFailed
from quorate.testing import load, task_context

WORKFLOW = Path(__file__).with_name("shops.quorate.py")


def check_unit_test() -> None:
    shops, printed = load(WORKFLOW), io.StringIO()
    secrets, connections = {"API_TOKEN": "abc"}, {"warehouse": "postgres://etl@db.invalid/sales"}
    with (
        task_context("2026-03-01", secrets=secrets, connections=connections, attempt=2),
        contextlib.redirect_stdout(printed),
        NamedTemporaryFile() as note,
    ):
        assert (context.date(), context.attempt()) == (date(2026, 3, 1), 2)
        shops.report([shops.count("Lyon", 2)], "us", Path(note.name))
    assert printed.getvalue() == "2026-03-01 8 us  db.invalid 3\n", printed.getvalue()


def check_workflow(client: Client) -> None:
    assert client.apply(WORKFLOW) == [Applied("shops", 1, changed=True)]
    assert client.apply(WORKFLOW) == [Applied("shops", 1, changed=False)]
    run, repeated = (
        client.submit("shops", {"factor": 3}, logical_time=date(2026, 3, 1), idempotency_key="one")
        for _ in range(2)
    )
    assert run == repeated
    assert client.wait(run, timeout=60).finished
    lines = [str(line) for line in client.logs(run, "report")]
    assert lines == ["report | 2026-03-01 30 eu noted db.invalid 15"], lines
    assert client.request("GET", f"/v1/runs/{run}/tasks/unneeded")["state"] == "skipped"


def check_errors(client: Client) -> None:
    client.put_workflow("sleeps", "files: [nap.sh]\nrun: sh nap.sh", {"nap.sh": "sleep 600"})
    run = client.submit("sleeps")
    client.cancel(run, reason="not needed")
    try:
        client.wait(run, timeout=60)
    except RunFailed as error:
        assert error.run.state == "cancelled"
    else:
        raise AssertionError("a cancelled run has succeeded")
    try:
        client.submit("absent")
    except ApiError as error:
        assert (error.status, error.code) == (404, "no-such-workflow")
    else:
        raise AssertionError("an unknown workflow has started")


def check_repair(sales: Client) -> None:
    def states() -> list[str]:
        return [it.state for it in sales.dates("orders", "2026-01-01", "2026-01-03")]

    assert states() == ["missing", "failed", "succeeded"], states()
    plan = sales.plan_repair("orders", "2026-01-03", "2026-01-03")
    repair = sales.repair("orders", "2026-01-03", "2026-01-03", digest=plan.digest)
    assert [it.succeeded for it in sales.wait_repair(repair, timeout=60)] == [1]
    assert states() == ["succeeded", "failed", "succeeded"], states()


if __name__ == "__main__":
    check_unit_test()
    check_workflow(Client())
    check_errors(Client(timeout=60))
    check_repair(Client(namespace="sales"))
    print("passed")
