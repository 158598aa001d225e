"""Submits a workflow with a client generated from the OpenAPI document, and waits for the run."""

# scripts/api generates quorate_client at run time, so mypy cannot find it.
# mypy: disable-error-code="import-not-found"

import sys

from quorate_client import Client
from quorate_client.api.runs import create_run, get_run_wait
from quorate_client.models import CreateRunJsonBody, RunState

WORKFLOW = {
    "name": "from-python",
    "params": {"who": "world"},
    "tasks": [{"id": "greet", "run": "echo hello $WHO", "env": {"WHO": "${{ params.who }}"}}],
}

with Client(base_url=sys.argv[1], raise_on_unexpected_status=True) as client:
    request = CreateRunJsonBody.from_dict({"workflow": WORKFLOW, "params": {"who": "python"}})
    started = create_run.sync(client=client, body=request)
    run = get_run_wait.sync(started.id, client=client, timeout="60s")
    print(f"{run.workflow} {run.state} in {run.duration}")
    assert run.state == RunState.SUCCEEDED, run
