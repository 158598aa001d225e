"""Stores the features that format 5 added, and workflows of each edition.

`tests/compat/format_5.rs` and `tests/compat/conversion.rs` use them.
"""

import json
from pathlib import Path

from format_3 import run
from format_4 import DAY
from released import WORK, apply, quorate, submit, until_task

SERVER_FLAGS = ""
WORKER_FLAGS = ""

PATHS = [
    "/v1/namespaces/default",
    "/v1/workflows/counted/versions/1",
    f"/v1/workflows/counted/dates?from={DAY}&to={DAY}",
]

# Each edition gives these tasks another meaning, or needs other expressions for the same.
COUNTS = """
timezone: Asia/Tokyo
tasks:
  - {id: count, run: echo rows=10 >> "$QUORATE_OUTPUT"}
  - {id: slow, timeout: 200ms, continue_on_failure: true, run: sleep 600}
  - {id: ask, needs: count, approval: {message: Report?}}
  - id: many
    needs: ask
    when: tasks.count.outputs.rows FILTER > 9
    env: {LEFT: "${{ tasks.count.outputs.rows FILTER - 1 }}"}
    run: echo "$LEFT ${TZ-}"
  - {id: alarm, needs: slow, trigger_rule: all_done, when: 'tasks.slow.state == "failed"', run: ":"}
"""

# The order of the two tasks depends on the edition.
STEPS = """\
from quorate import task, workflow

@task
def load() -> None:
    print("loaded")

@task
def report() -> None:
    print("reported")

@workflow(name="steps-EDITION", edition=EDITION)
def steps() -> None:
    load()
    report()
"""

# The flow fails after its first call until the variable `fee` changes.
BILLING = """\
import os
import uuid

from quorate import flow, task

@task(replay="reuse")
def invoice() -> str:
    return uuid.uuid4().hex

@flow(edition=3, env={"FEE": "${{ vars.fee }}"})
def billing() -> None:
    print("invoice", invoice())
    assert os.environ["FEE"] == "2"
"""

WORKFLOWS = {
    "counts-1": "edition: 1" + COUNTS.replace(" FILTER", ""),
    "counts-2": "edition: 2" + COUNTS.replace(" FILTER", ""),
    "counts-3": "edition: 3" + COUNTS.replace("FILTER", "| int"),
    "yields": "edition: 2\npreemptible: true\nrun: echo yields",
    # Only the values can tell whether `+` adds numbers or joins text.
    "ambiguous": """
edition: 2
tasks:
  - {id: a, run: echo n=x >> "$QUORATE_OUTPUT"}
  - {id: b, run: echo n=y >> "$QUORATE_OUTPUT"}
  - {id: ask, needs: [a, b], approval: {message: Add?}}
  - {id: sum, needs: ask, when: 'tasks.a.outputs.n + tasks.b.outputs.n == "xy"', run: echo sum}
""",
    "configured": """
edition: 3
environment: sized
tasks: [{id: show, run: echo "$SIZE"}]
""",
    # A connection holds no expression, but its name may be one.
    "chosen": """
edition: 2
tasks:
  - {id: read, sql: {connection: '${{ "shop" if vars.limit > 9 else "hive" }}', query: select 1}}
""",
    "orders-asset": "edition: 3\ntasks: [{id: write, outlets: orders, run: echo orders}]",
    "rates-asset": "edition: 3\ntasks: [{id: write, outlets: rates, run: echo rates}]",
    "on-assets": "edition: 3\nschedule: {assets: [orders, rates]}\nrun: echo both",
    "on-task": "edition: 3\ntriggers: [{workflow: rates-asset, task: write}]\nrun: echo written",
    "counted": """
edition: 3
tasks: [{id: read, sql: {connection: shop, query: "select 1 as n union all select 2"}}]
""",
    "sourced": """
edition: 3
tasks: [{id: show, secrets: [MOUNTED], run: 'echo "${#MOUNTED}"'}]
""",
    # The run is cancelled, and its teardown waits for a worker.
    "torn": """
edition: 3
teardown_timeout: 3652d
tasks:
  - {id: create, run: echo create}
  - {id: ask, needs: create, approval: {message: Use?}}
  - {id: drop, needs: ask, teardown_of: create, group: cleaners, run: echo dropped}
""",
}


def shell_task(code: int, name: str, script: str) -> dict[str, object]:
    return {"code": code, "name": name, "taskType": "SHELL", "taskParams": {"rawScript": script}}


# An export of DolphinScheduler.
EXPORT = {
    "processDefinition": {
        "code": 100,
        "name": "imported",
        "globalParams": json.dumps(
            [
                {"prop": "rows", "direct": "IN", "type": "INTEGER", "value": "10"},
                {"prop": "day", "direct": "IN", "type": "VARCHAR", "value": "$[yyyyMMdd-1]"},
            ]
        ),
    },
    "processTaskRelationList": [
        {"preTaskCode": before, "postTaskCode": after} for before, after in ((0, 1), (1, 2), (1, 3))
    ],
    "taskDefinitionList": [
        {
            "code": 1,
            "name": "choose",
            "taskType": "SWITCH",
            "taskParams": {
                "switchResult": {
                    "dependTaskList": [{"condition": "${rows} > 9", "nextNode": 2}],
                    "nextNode": 3,
                }
            },
        },
        shell_task(2, "many", "echo ${rows} on ${day}"),
        shell_task(3, "few", "echo few"),
    ],
}

# `limit` is text, which only the rule of editions 1 and 2 compares with a number.
SIZE = '${{ "large" if vars.limit > 9 else "small" }}'


def prologue(server_flags: str, worker_flags: str, runs: dict[str, str]) -> None:
    """Runs before the main server starts. This format needs no server with other settings."""


def set_up_settings(out: Path) -> None:
    for line in (
        "variable set limit 10",
        "environment set sized FIRST=1",
        "calendar set shifted --include MON-FRI",
        "calendar set shifted --include MON-SAT",
        "namespace set sales --vault-path secret/sales",
        "secret set MOUNTED --from file:mounted",
        "token create deploy --role author --issuer https://ci.invalid --claim repository=acme/etl",
    ):
        run(line)
    (out / "metrics.token").write_text(run("token create prometheus --metrics-only") + "\n")
    quorate("environment", "set", "sized", f"SIZE={SIZE}")
    # A test gives the secret the address of its own listener.
    quorate("secret", "set", "PAGE_URL", stdin="no address")
    options = ["url=${{ secrets.PAGE_URL }}", 'body={"text": ${{ (message.title or "-") | json }}}']
    quorate("channel", "set", "page", "webhook", *options, "--when", "no_quorum")


def set_up(out: Path) -> None:
    set_up_settings(out)
    for name, text in WORKFLOWS.items():
        apply(name, text)
    programs = {f"steps_{it}": STEPS.replace("EDITION", it) for it in "23"} | {"billing": BILLING}
    for name, text in programs.items():
        (WORK / name).mkdir()
        (WORK / name / "main.quorate.py").write_text(text)
        run(f"apply -f {name}/main.quorate.py")
    (WORK / "export.json").write_text(json.dumps(EXPORT))
    run("import export.json --out imported --timezone Asia/Tokyo")
    run("apply -R -f imported")


def finish_runs(runs: dict[str, str]) -> None:
    for name in ("orders-asset", "configured", "chosen", "counted", "imported"):
        runs[name] = submit(name, "--logical-time", DAY, "--wait")
    runs["billing"] = submit("billing", "--wait", code=3)


def start_live_runs(runs: dict[str, str]) -> None:
    for name in ("counts-1", "counts-2", "counts-3", "ambiguous", "torn"):
        runs[name] = submit(name)
        until_task(runs[name], "ask", "asking")
    for name in ("counts-1", "counts-2"):
        until_task(runs[name], "alarm", "skipped")
    until_task(runs["counts-3"], "alarm", "succeeded")
    run(f"cancel {runs['torn']}")
    until_task(runs["torn"], "drop", "queued")


def save(out: Path) -> None:
    """Writes other clusters. This format needs none."""
