"""Stores the features that format 4 added. `tests/compat/format_4.rs` uses them."""

import contextlib
import json
import random
import shutil
import sys
from collections.abc import Iterator
from pathlib import Path

from format_3 import apply_in, run
from released import (
    WORK,
    apply,
    env,
    get,
    pack,
    quorate,
    server,
    submit,
    until,
    until_task,
    write_json,
)

SERVER_FLAGS = ""
WORKER_FLAGS = ""

DAY = "2026-01-01"

PATHS = [
    "/v1/namespaces/vault",
    "/v1/runs?namespace=vault",
    "/v1/workflows/vault::sealed/versions",
    "/v1/workflows/linked",
    "/v1/workflows/latest",
    *(
        f"/v1/workflows/{name}/dates?from={DAY}&to={DAY}"
        for name in ("area", "erased", "lookup", "outer", "source")
    ),
]

# Each is stored with `edition: 2`.
WORKFLOWS = {
    "ledger": "tasks: [{id: ask, approval: {message: Write?}}]",
    "source": """
tasks: [{id: load, run: echo load}, {id: ask, needs: load, approval: {message: Complete?}}]
""",
    "reader": """
params: {copy: 1}
order: sequential
tasks:
  - {id: source, wait: {workflow: source, timeout: 3652d}}
  - {id: ask, approval: {message: Read?}}
  - {id: read, run: echo read}
""",
    "rated": 'tasks: [{id: rate, env: {RATE: "${{ vars.rate }}"}, run: echo "$RATE"}]',
    "priced": """
tasks:
  - {id: rate, env: {RATE: "${{ vars.rate }}"}, run: echo "$RATE"}
  - {id: call, workflow: rated}
  - {id: fee, env: {FEE: "${{ vars.fee }}"}, run: echo "$FEE"}
  - {id: check, needs: [rate, call, fee], env: {FEE: "${{ vars.fee }}"}, run: test "$FEE" = 2}
""",
    "payment": """
env: {FEE: "${{ vars.fee }}"}
tasks:
  - {id: pay, on_lost: fail, run: echo "paid=$FEE" >> "$QUORATE_OUTPUT"}
  - {id: check, needs: pay, run: test "$FEE" = 2}
outputs: {paid: "${{ tasks.pay.outputs.paid }}"}
""",
    "checkout": """
tasks: [{id: call, workflow: payment, retry: {limit: 1, delay: 3652d, max_delay: 3652d, jitter: 0}}]
""",
    # The statement would commit by itself, and runs until the task is abandoned.
    "doubtful": """
tasks:
  - id: write
    on_lost: hold
    sql:
      connection: shop
      transaction: false
      query: |
        create table total as
        with recursive n(i) as (select 1 union all select i from n) select count(*) from n
""",
    "area": """
params: {name: eu}
env: {AREA: "${{ params.name }}"}
run: test "$AREA" = eu
""",
    # The call that ends last succeeds.
    "areas": """
tasks:
  - {id: us, workflow: {name: area, params: {name: us}}}
  - {id: eu, needs: us, trigger_rule: all_done, workflow: {name: area, params: {name: eu}}}
""",
    "erased": """
params: {code: 0}
env: {CODE: "${{ params.code }}"}
run: exit "$CODE"
""",
    "inner": "run: echo inner",
    "outer": "tasks: [{id: call, workflow: inner}]",
    "lookup": "run: echo lookup",
    "feed": "tasks: [{id: load, run: echo load}]",
    "linked": "tasks: [{id: poll, run: echo poll, links: [{workflow: feed, seconds: [0, 0]}]}]",
    "halves": "tasks: [{id: first, run: echo first}, {id: second, needs: first, run: echo second}]",
    "latest": """
tasks:
  - {id: date, wait: {workflow: halves, require: latest, timeout: 3652d}}
  - {id: last_run, wait: {workflow: halves, require: latest_run, timeout: 3652d}}
  - {id: last_task, wait: {workflow: halves, task: second, require: latest_task, timeout: 3652d}}
""",
    # Only a workflow with `api_access` records the parameters that were set to their default.
    "sized": """
params: {size: 1}
env: {SIZE: "${{ params.size }}"}
tasks: [{id: main, api_access: true, run: echo "$SIZE"}]
""",
    "tuned": """
order: sequential
tasks:
  - {id: unwanted, run: exit 1}
  - {id: ask, approval: {message: Show?}}
  - {id: show, run: echo "$DB_HOST"}
""",
    "resumed": """
schedule: {cron: "0 0 3 1-3 1 * 2026,2099", start: 2026-01-01, paused: true}
catchup: {mode: all, paced: true, from_start: true}
concurrency: 1
run: echo resumed
""",
}

# The wrong clock of the second cluster. It is still ahead when a test runs.
AHEAD = "+60y"


def submit_for_day(workflow: str, *flags: str, code: int = 0) -> str:
    return submit(workflow, "--logical-time", DAY, *flags, code=code)


def approve(run_id: str) -> None:
    until_task(run_id, "ask", "asking")
    run(f"approve {run_id} ask")


def prologue(server_flags: str, worker_flags: str, runs: dict[str, str]) -> None:
    """Runs before the main server starts. This format needs no server with other settings."""


def create_token_as_bob() -> str:
    login = {"user": "bob", "password": "throwaway password"}
    quorate("user", "create", "bob", "--role", "admin", stdin=login["password"])
    session = json.loads(quorate("api", "POST", "/v1/sessions", "-d", json.dumps(login)))
    return run(f"token create bobs-job --role viewer --token {session['token']}")


def set_up(out: Path) -> None:
    for line in (
        "variable set rate 1",
        "variable set fee 1",
        "namespace create vault",
        "namespace grant default call --to finance --workflow lookup",
    ):
        run(line)
    for name, text in {
        "monitor.token": run("token create monitor --role viewer --all-namespaces"),
        "bob.token": create_token_as_bob(),
        "vault.credential": run("worker credential create vault --namespace vault"),
    }.items():
        (out / name).write_text(text + "\n")
    run("namespace set vault --workers reserved")
    for name, text in WORKFLOWS.items():
        apply(name, f"edition: 2\n{text.lstrip()}")
    apply_in("finance", "name: caller\ntasks: [{id: call, workflow: 'default::lookup'}]")
    for version in (1, 2):
        (WORK / "seal.txt").write_text(f"seal {version}\n")
        apply_in("vault", "name: sealed\nfiles: [seal.txt]\nrun: cat seal.txt")
    run("cluster gc --namespace vault --older-than 0s --old-versions --yes")


def finish_runs(runs: dict[str, str]) -> None:
    # The rerun stores the digests of reused results too.
    runs["priced"] = run(f"retry {submit('priced', '--wait', code=3)} --wait -q", code=3)
    submit_for_day("areas", "--wait", code=3)
    for name in ("erased", "outer", "inner", "finance::caller", "feed", "linked"):
        submit_for_day(name, "--wait")
    run(f"delete run/{submit_for_day('erased', '-p', 'code=1', '--wait', code=3)} --yes")
    runs["explicit"] = submit("sized", "-p", "size=1", "--wait")
    runs["implicit"] = submit("sized", "--wait")
    apply("sized", "edition: 2" + WORKFLOWS["sized"].replace("size: 1", "size: 2"))
    source = submit_for_day("source")
    approve(source)
    run(f"wait {source}")


def start_writers(runs: dict[str, str]) -> None:
    submit_for_day("ledger")
    runs["writer"] = submit_for_day("ledger", "--replace")
    runs["behind"] = submit_for_day("ledger")
    # The backfill replaces this run when it reaches its second date.
    runs["replaced"] = submit("ledger", "--logical-time", "2026-01-03")
    run("backfill ledger --dates 2026-01-02,2026-01-03 --replace")


def start_readers(runs: dict[str, str]) -> None:
    """Leaves two runs behind their wait, while their upstream date runs again."""
    runs["gated"] = submit_for_day("reader")
    runs["waived"] = submit_for_day("reader", "-p", "copy=2", "--ignore-upstream")
    for name in ("gated", "waived"):
        until_task(runs[name], "ask", "asking")
    runs["source"] = submit_for_day("source")
    until_task(runs["source"], "ask", "asking")
    approve(runs["gated"])


def start_live_runs(runs: dict[str, str]) -> None:
    start_writers(runs)
    start_readers(runs)
    runs["latest"] = submit_for_day("latest")
    runs["sealed"] = submit("vault::sealed")
    runs["checkout"] = submit("checkout")
    until_task(runs["checkout"], "call", "retrying")

    doubtful = runs["doubtful"] = submit("doubtful")
    until("the statement", lambda: "submitted" in str(get(f"/v1/runs/{doubtful}/tasks/write")))
    quorate("abandon", doubtful, "write", "-m", "the database hangs", "--yes")

    settings = {"priority": 7, "tasks": ["ask", "show"], "environment": {"name": "prod"}}
    backfill = {"schedule": "tuned", "dates": [DAY, "2026-01-02"], **settings}
    quorate("api", "POST", "/v1/backfills", "-d", json.dumps(backfill))

    # The schedule decides no time until the workflow is resumed too.
    run("pause workflow/resumed")
    run("schedule resume resumed --from 2026-01-03")


@contextlib.contextmanager
def wrong_clock() -> Iterator[None]:
    libraries = list(Path("/usr/lib").glob("*/faketime/libfaketime.so.1"))
    if not libraries:
        sys.exit("libfaketime is not installed; install the Debian package faketime")
    added = {"LD_PRELOAD": str(libraries[0]), "FAKETIME": AHEAD, "DONT_FAKE_MONOTONIC": "1"}
    env.update(added)
    try:
        yield
    finally:
        for name in added:
            del env[name]


def raise_storage_alerts() -> None:
    """Leaves two alerts undelivered, because the server lacks the channel's script."""
    run("channel set pager script program=page --when disk --every 1s")
    run("namespace create full")
    (WORK / "large.bin").write_bytes(random.Random(4).randbytes(4096))
    apply_in("full", "name: large\nfiles: [large.bin]\nrun: 'true'")
    run("namespace set full --max-stored-bytes 4Ki")
    until("the store's first use", lambda: list(WORK.glob("lost-store/*/progress.json")), 90)
    shutil.rmtree(WORK / "lost-store")
    until("the alerts", lambda: "place=ObjectStore" in (WORK / "server.err").read_text(), 180)


def save(out: Path) -> None:
    """Writes another cluster, which has storage alerts and has twice followed a wrong clock."""
    flags = "--data troubled --secret-keys secret.keys --listen 127.0.0.1:0 --no-worker"
    flags += " --min-free-disk 64Mi"
    (WORK / "lost-store").mkdir()
    with server(f"{flags} --object-store file://{WORK}/lost-store"):
        apply("early", WORKFLOWS["ledger"])
        raise_storage_alerts()
    with wrong_clock(), server(flags):
        early = submit("early", "--logical-time", "2080-01-01")
    with server(flags):
        run("cluster reset-clock --yes")
    with wrong_clock(), server(flags):
        run("variable set written ahead")
        saved = json.loads(run("snapshot save troubled.snapshot -o json"))
    facts = {"early": early, "index": saved["index"], "token": env["QUORATE_TOKEN"]}
    write_json(out / "troubled.json", facts)
    shutil.copyfile(WORK / "troubled.snapshot", out / "troubled.snapshot")
    pack("troubled", out)
