"""Writes the stored data of a release: folders, a backup and API responses."""

import contextlib
import datetime
import json
import shutil
import struct
import time
from pathlib import Path
from typing import Any

import format_2
import format_3
import format_4
import format_5
from released import (
    WORK,
    Release,
    address,
    apply,
    env,
    get,
    pack,
    quorate,
    server,
    submit,
    until,
    until_task,
    worker,
    write_json,
)

# One module for each format after the first. A release stores the additions of all its formats.
ADDITIONS = [format_2, format_3, format_4, format_5]

# Timers use the longest duration that a workflow accepts, so that they do not fire in a test.
WORKFLOWS = {
    "finished": """
labels: {team: data}
params: {day: {type: date, default: 2026-01-01}}
environment: prod
tasks:
  - id: extract
    secrets: [API_TOKEN]
    artifacts: rows.csv
    env: {REGION: "${{ vars.region }}"}
    run: |
      echo "reading $DB_HOST in $REGION with $API_TOKEN"
      echo a,b > rows.csv
      echo "secret_bytes=${#API_TOKEN}" >> "$QUORATE_OUTPUT"
  - {id: flaky, retry: {limit: 1, delay: 10ms}, run: 'test "$QUORATE_ATTEMPT" = 2'}
  - {id: each, needs: extract, for_each: [1, 2], run: echo item}
  - {id: never, when: "1 == 2", run: echo never}
outputs: {secret_bytes: "${{ tasks.extract.outputs.secret_bytes }}"}
""",
    "failed": """
hooks: {failure: {run: echo cleaning up}}
tasks:
  - {id: exits, run: echo broken >&2; exit 3}
  - {id: slow, timeout: 200ms, run: sleep 600}
  - {id: after, needs: exits, run: echo after}
""",
    "nightly": """
timezone: Europe/Paris
schedule: "0 0 3 1-3 1 * 2026,2099"
run: echo nightly
""",
    "monthly": """
schedule: "0 0 3 1 1-2 * 2026,2099"
tasks: [{id: ask, approval: {message: Close the month?}}]
""",
    "held": """
tasks: [{id: pay, on_lost: hold, run: echo paying; sleep 600}]
""",
    "running": """
tasks:
  - {id: long, pool: warehouse, run: 'test "$QUORATE_ATTEMPT" -gt 1 || sleep 600'}
  - {id: next, needs: long, run: echo next}
""",
    "ready": "tasks: [{id: train, group: gpu, run: echo trained}]",
    "retrying": """
tasks:
  - id: fetch
    retry: {limit: 1, delay: 3652d, max_delay: 3652d, jitter: 0}
    run: test "$QUORATE_ATTEMPT" -gt 1
""",
    "delayed": "tasks: [{id: later, delay: 3652d, run: echo later}]",
    "approval": """
tasks:
  - {id: ask, approval: {message: Publish?, inputs: {copies: {type: int, default: 1}}}}
  - {id: publish, needs: ask, run: echo published}
""",
    "waiting": "tasks: [{id: sensor, wait: {workflow: upstream, timeout: 3652d}}]",
    "upstream": "run: echo upstream",
    "parent": "tasks: [{id: call, workflow: child}]",
    "child": "tasks: [{id: ask, approval: {message: Continue?}}]",
    "paused": "tasks: [{id: work, group: gpu, run: echo resumed}]",
    "serial": """
concurrency: 1
tasks: [{id: work, group: gpu, run: echo my turn}]
""",
    # A worker that restarts without its keeper registers again, which loses its attempts. Only a
    # held task accepts the report after that.
    "report": """
tasks:
  - id: count
    on_lost: hold
    run: |
      touch /tmp/quorate-fixture/started
      until test -e /tmp/quorate-fixture/go; do sleep 0.1; done
      echo counted while the server was down
      echo rows=42 >> "$QUORATE_OUTPUT"
""",
}

LISTS = (
    "workflows runs schedules backfills pools variables environments calendars secrets "
    "channels tokens workers queue audit"
)


def set_up() -> None:
    quorate("secret", "set", "API_TOKEN", stdin="throwaway-value")
    for line in (
        "variable set region us",
        "environment set prod DB_HOST=db1",
        "pool set warehouse 4",
        "calendar set business-days --include MON-FRI --exclude 12-25",
        "channel set ops log --when deadline",
        "token create dashboard --role viewer",
    ):
        quorate(*line.split())
    for name, text in WORKFLOWS.items():
        apply(name, text)
    soon = datetime.datetime.now(datetime.UTC) + datetime.timedelta(seconds=3)
    apply("once", f"schedule: {{at: '{soon:%Y-%m-%dT%H:%M:%SZ}'}}\nrun: echo once")


def finish_runs() -> None:
    submit("finished", "--wait", "-l", "batch=first", "-m", "before the snapshot")
    submit("failed", "--wait", code=3)
    quorate("cancel", submit("delayed"), "--reason", "not needed")
    quorate("backfill", "nightly", "--from", "2026-01-01", "--to", "2026-01-03")
    # Finished runs move to the history after ten seconds.
    time.sleep(16)


def start_live_runs(runs: dict[str, str]) -> None:
    for name in ("running", "ready", "retrying", "delayed", "approval", "parent", "paused"):
        runs[name] = submit(name)
    runs["waiting"] = submit("waiting", "--logical-time", "2026-01-01")
    runs["serial"] = submit("serial")
    runs["queued"] = submit("serial")
    quorate("pause", runs["paused"])
    quorate("backfill", "monthly", "--from", "2026-01-01", "--to", "2026-02-28")
    until_task(runs["running"], "long", "running")
    until_task(runs["retrying"], "fetch", "retrying")


def write_log_tail(runs: dict[str, str]) -> None:
    quorate("variable", "set", "region", "eu")
    apply("finished", "description: Second version.\n" + WORKFLOWS["finished"])
    submit("finished", "--wait", "-p", "day=2026-01-02")
    runs["report"] = submit("report")
    until("the report task", (WORK / "started").exists)
    time.sleep(12)


def answers(more_paths: list[str]) -> dict[str, Any]:
    """Return the API's responses by path."""
    found = {f"/v1/{name}": get(f"/v1/{name}") for name in LISTS.split()}
    # The size and the load of a worker's machine are not stored, and belong in no fixture.
    for it in found["/v1/workers"]["items"]:
        it.pop("machine", None)
    paths = [f"/v1/schedules/{it['id']}/history" for it in found["/v1/schedules"]["items"]]
    paths += ["/v1/workflows/finished", "/v1/workflows/finished/versions"]
    paths += ["/v1/workflows/finished/versions/1", *more_paths]
    runs = get("/v1/runs?children=true&limit=1000")["items"]
    for run in (f"/v1/runs/{it['id']}" for it in runs):
        paths += [run, f"{run}/tasks", f"{run}/events"]
        paths += [f"{run}/tasks/{it['id']}" for it in get(f"{run}/tasks")["items"]]
    return found | {path: get(path) for path in paths}


def read_varint(encoded: bytes) -> tuple[int, bytes]:
    """Return the bincode integer at the start of `encoded`, and the bytes after it."""
    if encoded[0] < 251:
        return encoded[0], encoded[1:]
    end = 1 + 2 ** (encoded[0] - 250)
    return int.from_bytes(encoded[1:end], "little"), encoded[end:]


def state_bytes(snapshot: Path) -> bytes:
    """Return the encoded state in a snapshot or backup."""
    rest, state = snapshot.read_bytes()[12:], b""
    while rest:
        (length,) = struct.unpack_from("<I", rest)
        section, rest = rest[8 : 8 + length], rest[8 + length :]
        # Variant 1 is `Section::State`: a length, then the bytes.
        if section[0] == 1:
            state += read_varint(section[1:])[1]
    return state


def save_backup(flags: str) -> None:
    """Back up the last entry. A download adds audit records, so a copy of the node serves it."""
    shutil.copytree(WORK / "data", WORK / "copy")
    last = json.loads(quorate("verify", "--data", "copy", "-o", "json"))["log"]["last"]
    with server(flags.replace("--data data", "--data copy")):
        quorate("snapshot", "save", "backup.snapshot", "--at", str(last))


def write_cluster(release: Release, out: Path) -> None:
    quorate("secret", "new-key", "secret.keys")
    additions = ADDITIONS[: release.format - 1]
    worker_flags = " ".join(it.WORKER_FLAGS for it in additions)
    flags = " ".join(it.SERVER_FLAGS for it in additions)
    flags += " --no-worker --data data --secret-keys secret.keys --listen"
    runs: dict[str, str] = {}
    for addition in additions:
        addition.prologue(f"{flags} 127.0.0.1:0", worker_flags, runs)
    with contextlib.ExitStack() as last_worker:
        with server(f"{flags} 127.0.0.1:0"):
            set_up()
            for addition in additions:
                addition.set_up(out)
            with worker(worker_flags):
                for addition in additions:
                    addition.finish_runs(runs)
                finish_runs()
                runs["held"] = submit("held")
                until_task(runs["held"], "pay", "running")
                time.sleep(1)
            # The worker's crash loses the attempt, which holds the task.
            last_worker.enter_context(worker(worker_flags))
            until("the hold", lambda: get(f"/v1/runs/{runs['held']}/tasks/pay")["held"])
            start_live_runs(runs)
            for addition in additions:
                addition.start_live_runs(runs)
        flags += f" {address()}"
        with server(f"{flags} --snapshot-after 100"):
            until("a snapshot", lambda: list(WORK.glob("data/snapshots/*.snapshot")))
        with server(flags):
            write_log_tail(runs)
            write_json(out / "answers.json", answers([p for it in additions for p in it.PATHS]))
        # The task ends without a server, so its report stays in the outbox.
        (WORK / "go").touch()
        until("the report", lambda: b"rows" in (WORK / "worker/outbox").read_bytes())
        time.sleep(1)
    time.sleep(2)
    save_backup(flags)

    (snapshot,) = WORK.glob("data/snapshots/*.snapshot")
    backup = json.loads(quorate("snapshot", "inspect", "backup.snapshot", "-o", "json"))
    (out / "states").mkdir()
    for index, file in (
        (int(snapshot.name.split("-")[0]), snapshot),
        (backup["index"], WORK / "backup.snapshot"),
    ):
        (out / f"states/{index}.bin").write_bytes(state_bytes(file))
    write_json(out / "cluster.json", {"runs": runs, "backup": backup})
    (out / "admin.token").write_text(env["QUORATE_TOKEN"] + "\n")
    for name in ("backup.snapshot", "secret.keys"):
        shutil.copyfile(WORK / name, out / name)
    pack("data", out)
    pack("worker", out)
    for addition in additions:
        addition.save(out)
