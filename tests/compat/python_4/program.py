"""A program written against the Python package of version 0.4.0. Do not adapt it to a change.

`tests/compat/client_4.rs` runs it against the stored cluster of that release.
"""

import json
import os
from datetime import date
from pathlib import Path

from quorate import context, testing
from quorate.client import ApiError, Client

WORKFLOW = Path(__file__).with_name("stamped.quorate.py")
DAY = date(2026, 1, 1)
RUNS: dict[str, str] = json.loads(Path("cluster.json").read_text())["runs"]


def check_unit_tests() -> None:
    with testing.task_context(DAY, timezone="UTC"):
        assert context.date() == DAY
    secrets = {"API_TOKEN": "throwaway"}
    result = testing.run(WORKFLOW, {"count": 0}, date=DAY, secrets=secrets, check=False)
    assert (result.state, result.failed_tasks) == ("failed", ["show"]), result
    assert "the count must be positive" in result.log, result.log


def check_deployed_value(client: Client) -> None:
    """The worker lacks the environment variable, so the value must come from the deployment."""
    client.apply(WORKFLOW)
    run = client.submit("stamped", logical_time=DAY)
    client.wait(run, timeout=60)
    lines = [str(line) for line in client.logs(run, "show")]
    assert lines == ["show | c0ffee 2026-01-01 15"], lines


def check_replace(client: Client) -> None:
    client.submit("ledger", logical_time=DAY, replace=True)
    for name in ("writer", "behind"):
        assert client.request("GET", f"/v1/runs/{RUNS[name]}")["state"] == "cancelled"


def check_ignore_upstream(client: Client) -> None:
    """The stored date of `erased` has failed."""
    client.put_workflow("follows", "edition: 2\ntriggers: [{workflow: erased}]\nrun: echo follows")
    try:
        client.submit("follows", logical_time=DAY)
    except ApiError as error:
        assert error.status == 409, error
    else:
        raise AssertionError("a run has started on a failed upstream date")
    client.wait(client.submit("follows", logical_time=DAY, ignore_upstream=True), timeout=60)


if __name__ == "__main__":
    os.environ["DEPLOYED_COMMIT"] = "c0ffee"
    check_unit_tests()
    for check in (check_deployed_value, check_replace, check_ignore_upstream):
        check(Client(timeout=60))
    print("passed")
