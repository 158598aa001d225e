"""Stores the features that format 2 added. `tests/compat/format_2.rs` uses them."""

import datetime
import json
from pathlib import Path

from released import WORK, apply, get, pack, quorate, submit, until, until_task

SERVER_FLAGS = "--retention-age 3650d --retention-runs 500 --min-free-disk 64Mi"
WORKER_FLAGS = "--kinds hooks"

PATHS = [
    "/v1/users",
    "/v1/worker-credentials",
    "/v1/cluster/retention",
    "/v1/workflows/project",
    "/v1/workflows/project/retention",
    "/v1/workflows/hooked",
]

# A user's text that looks like a message of the state machine.
AMBIGUOUS = "no workflow needed"

FILES = {
    "bin/greet": '#!/bin/sh\necho "$GREETING from ${PWD##*/}"\n',
    # The engine is a folder with one file for each job.
    "templates/batch.yaml": """
kind: template
inputs: {until: {type: string}}
hooks:
  poll: 1s
  common: cd "$HOME/engine"
  find: if [ -e "$QUORATE_JOB_NAME" ]; then echo ::job found 7; else echo ::job absent; fi
  submit: echo submitted >> "$QUORATE_JOB_NAME"; echo ::job submitted 7 https://example.com/7
  follow: if [ -e "$INPUT_UNTIL" ]; then echo ::job succeeded; else echo ::job running; fi
  cancel: "true"
""",
}

WORKFLOWS = {
    "project": """
files: [bin]
path: [bin]
workdir: out
environment: tools
retention: {age: 3000d, runs: 50, size: 1Gi}
tasks:
  - {id: produce, run: 'echo 1,2 > rows.csv', artifacts: [rows.csv]}
  - {id: ask, needs: produce, approval: {message: Continue?, approvers: ["group:sales"]}}
  - {id: consume, needs: ask, inputs: [{task: produce, to: in}], run: greet; cat in/rows.csv}
""",
    "job": """
params: {until: .}
tasks: [{id: batch, uses: ./templates/batch.yaml, with: {until: "${{ params.until }}"}}]
""",
    "names": """
name: Übersicht
params: {地区: 华东}
tasks: [{id: 抽取, env: {AREA: "${{ params.地区 }}"}, run: sleep 600 & echo "$AREA"}]
""",
    "hooked": """
triggers: [{webhook: HOOK_KEY, when: "event.headers.host != ''"}]
schedule: {cron: "0 0 3 1 1 * 2099", paused: true}
run: echo hooked
""",
    "overdue": "timeout: 1s\ntasks: [{id: ask, approval: {message: In time?}}]",
    "deleted": "run: echo deleted",
    # Each task ends for another reason.
    "reasons": """
tasks:
  - {id: unanswered, approval: {message: "In time?", timeout: 1s}}
  - {id: unmet, wait: {workflow: upstream, timeout: 1s}}
  - {id: no_worker, group: nowhere, dispatch_timeout: 1s, run: "true"}
  - {id: no_slot, pool: closed, dispatch_timeout: 1s, run: "true"}
  - {id: child_overdue, workflow: overdue}
  - {id: child_missing, workflow: deleted}
  - {id: child_ended, workflow: child}
  - {id: bad_template, env: {A: "${{ vars.missing.key }}"}, run: "true"}
  - {id: rejected, approval: {message: Publish?}}
  - {id: skipped, delay: 1d, run: "true"}
  - {id: marked, delay: 1d, run: "true"}
  - {id: killed, run: sleep 600}
""",
}


def prologue(server_flags: str, worker_flags: str, runs: dict[str, str]) -> None:
    """Runs before the main server starts. This format needs no server with other settings."""


def set_up(out: Path) -> None:
    (WORK / "engine").mkdir()
    for name, text in FILES.items():
        (WORK / name).parent.mkdir()
        (WORK / name).write_text(text)
        (WORK / name).chmod(0o755)
    quorate("environment", "set", "tools", "--setup", "GREETING=hello")
    quorate("pool", "set", "closed", "0")
    quorate("secret", "set", "HOOK_KEY", "--workflow", "hook*", stdin="throwaway-key")
    password = "throwaway password"
    quorate("user", "create", "ann", "--role", "operator", "--group", "sales", stdin=password)
    quorate("cluster", "key", "add", "data/cluster.key")
    for name, text in {
        "ann.password": password,
        "reader.token": quorate("token", "create", "reader", "--role", "viewer", "--read", "proj*"),
        "worker.credential": quorate("worker", "credential", "create", "edge"),
        "ca.pem": quorate("cluster", "ca", "--cluster-key", "data/cluster.key"),
    }.items():
        (out / name).write_text(text + "\n")
    for name, text in WORKFLOWS.items():
        apply(name, text)
    quorate("delete", "deleted", "--yes")


def finish_runs(runs: dict[str, str]) -> None:
    runs["names"] = submit("Übersicht", "--wait")
    submit("job", "--wait")
    (WORK / "unsaved.yaml").write_text("run: echo unsaved")
    submit("unsaved.yaml", "--no-save", "--wait")
    soon = datetime.datetime.now(datetime.UTC) + datetime.timedelta(seconds=3)
    apply("dropped", f"schedule: {{at: '{soon:%Y-%m-%dT%H:%M:%SZ}'}}\nrun: echo dropped")
    until("the schedule to fire", lambda: get("/v1/schedules/dropped/history")["items"])
    apply("dropped", "run: echo dropped")

    run = runs["reasons"] = submit("reasons")
    until_task(run, "killed", "running")
    quorate("kill", run, "killed", "-m", AMBIGUOUS)
    quorate("kill", run, "child_ended")
    quorate("skip", run, "skipped", "-m", AMBIGUOUS)
    quorate("reject", run, "rejected", "-m", AMBIGUOUS)
    quorate("mark-success", run, "marked", "-m", "已手动完成")
    quorate("wait", run, code=3)

    run = runs["cancelled"] = submit("parent")
    until("the child run", lambda: get(f"/v1/runs/{run}/tasks/call").get("runs"))
    quorate("cancel", run, "--reason", AMBIGUOUS)

    run = start_job("never")
    quorate("cancel", run)
    quorate("abandon", run, "batch", "-m", "the engine is gone", "--yes")
    seal_history()


def seal_history() -> None:
    """Overfills the history's write buffer, which moves the finished runs to a compressed segment.

    The filler compresses well, and is deleted to keep it out of the backup.
    """
    fillers = []
    for letter in "abcd":
        tasks = [{"id": f"t{n}", "run": "#" + letter * 60_000} for n in range(5)]
        (WORK / "filler.json").write_text(json.dumps({"tasks": tasks}))
        fillers.append(submit("filler.json", "--no-save", "--wait"))
    until("a segment", lambda: list(WORK.glob("data/history/segments/*")))
    for run in fillers:
        quorate("api", "delete", f"/v1/runs/{run}")


def start_job(until_file: str) -> str:
    run = submit("job", "-p", f"until={until_file}")
    until("the job's link", lambda: "example.com/7" in str(get(f"/v1/runs/{run}/tasks/batch")))
    return run


def start_live_runs(runs: dict[str, str]) -> None:
    runs["project"] = submit("project")
    until_task(runs["project"], "produce", "succeeded")
    runs["job"] = start_job("done")
    quorate("pause", "workflow/hooked", "--reason", AMBIGUOUS)


def save(out: Path) -> None:
    pack("engine", out)
