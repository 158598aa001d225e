"""The work that runs during the upgrade, and the checks that it ran exactly once.

Each task appends a start line and an end line to a ledger file. The ledger shows what really ran,
independently of what the cluster reports.
"""

import itertools
import json
import shlex
import threading
import time
from collections import Counter, defaultdict
from datetime import datetime
from typing import Any

from cluster import Binary, Cluster, Failure, Process, Server, expect, require

# The interval of the schedule and the pause between submitted runs, in seconds.
SCHEDULE_EVERY = 2
SUBMIT_EVERY = 0.7

# The only workflow whose runs must not succeed. Its tasks are not in the ledger.
CANCELLED = "cancelled"


def seconds(timestamp: str) -> float:
    return datetime.fromisoformat(timestamp).timestamp()


class Workload:
    """Short runs of each edition, a schedule, and one long task on each worker."""

    def __init__(self, cluster: Cluster, old: Binary, new: Binary) -> None:
        self.cluster = cluster
        self.old = old
        self.new = new
        self.workers = list(cluster.processes)
        self.ledger = cluster.root / "ledger"
        # The long tasks end when this file exists.
        self.release = cluster.root / "release"
        self.tasks: dict[str, list[str]] = {}
        self.acknowledged: list[str] = []
        self.long_run = ""
        self.keys = itertools.count()
        self.stopping = threading.Event()
        self.clis: tuple[Binary, ...] = ()
        self.submitter = threading.Thread()
        self.submitter_error: Exception | None = None
        self.schedule_start = 0.0

    def task(self, name: str, body: str, **options: object) -> dict[str, object]:
        def record(event: str) -> str:
            line = f"{event} $QUORATE_RUN_ID $QUORATE_TASK"
            return f'echo "{line}" | tee -a {shlex.quote(str(self.ledger))}'

        return {"id": name, "run": f"{record('start')}\n{body}\n{record('end')}", **options}

    def apply(self, name: str, tasks: list[dict[str, object]], **options: object) -> None:
        self.tasks[name] = [str(task["id"]) for task in tasks]
        file = self.cluster.root / f"{name}.json"
        file.write_text(json.dumps({"name": name, "tasks": tasks, **options}))
        self.cluster.cli(self.old, "apply", "-f", str(file))

    def apply_short(self, edition: int) -> None:
        """Stores a graph whose condition reads an output, which is text, as a number."""
        rows = "tasks.first.outputs.rows" + (" | int" if edition == 3 else "")
        tasks = [
            self.task("first", 'sleep 0.3; echo rows=10 >> "$QUORATE_OUTPUT"'),
            self.task("left", "sleep 0.3", needs=["first"], when=f"{rows} > 9"),
            self.task("right", "sleep 0.3", needs=["first"]),
            self.task("last", "sleep 0.3", needs=["left", "right"]),
        ]
        # Releases before 0.3.0 refuse the key.
        self.apply(f"short-{edition}", tasks, **({"edition": edition} if edition > 1 else {}))

    def store(self) -> None:
        """Stores the workflows with the old release. Those without the key are of edition 1."""
        self.ledger.touch()
        wait = f"until [ -e {shlex.quote(str(self.release))} ]; do sleep 0.5; done"
        names = [worker.name for worker in self.workers]
        self.apply("long", [self.task(name, wait, runs_on={"name": name}) for name in names])
        (self.cluster.root / "shipped.txt").write_text("a project file")
        files = {"files": ["shipped.txt"]} if self.old.has_projects else {}
        body = "test -s shipped.txt" if files else "true"
        for name in names:
            self.apply(f"on-{name}", [self.task("only", body, runs_on={"name": name})], **files)
        for edition in self.old.editions:
            self.apply_short(edition)
        schedule = {"every": f"{SCHEDULE_EVERY}s"}
        self.apply("scheduled", [self.task("only", "sleep 0.3")], schedule=schedule, catchup="all")
        self.schedule_start = time.time()

    def start(self, *clis: Binary) -> None:
        """Starts the load, which the CLIs submit in turn. Returns once the long tasks run."""
        self.clis = clis
        self.release.unlink(missing_ok=True)
        self.long_run = self.submit(clis[0], "long")

        def check() -> None:
            events = self.events()
            waiting = [it.name for it in self.workers if not events[self.long_run, it.name]]
            expect(not waiting, f"no task has started on {waiting}")

        self.cluster.wait("the long tasks to start", check)
        self.stopping.clear()
        self.submitter = threading.Thread(target=self.submit_steadily, daemon=True)
        self.submitter.start()

    def stop(self) -> None:
        """Submits no more runs, and lets the long tasks end."""
        self.stopping.set()
        self.submitter.join()
        require(self.submitter_error is None, f"the load stopped: {self.submitter_error}")
        self.release.touch()

    def check_converted(self) -> None:
        """Checks that each workflow of edition 1 or 2 gets one new version, and no other."""
        for name in self.tasks.keys() - {CANCELLED}:
            self.cluster.wait_for_version(name, 1 if name == "short-3" else 2)

    def submit(self, binary: Binary, workflow: str, via: Server | None = None) -> str:
        """Starts a run. Retries use the same idempotency key, so they must not add a run."""
        args = ["submit", workflow, "--idempotency-key", f"key-{next(self.keys)}", "-o", "json"]
        output = self.cluster.wait(
            "a run to be accepted", lambda: self.cluster.cli(binary, *args, via=via)
        )
        run = str(json.loads(output)["id"])
        self.acknowledged.append(run)
        return run

    def submit_steadily(self) -> None:
        try:
            for edition, binary in itertools.cycle(itertools.product(self.old.editions, self.clis)):
                if self.stopping.wait(SUBMIT_EVERY):
                    return
                self.submit(binary, f"short-{edition}")
        except (Failure, OSError, ValueError, KeyError) as error:
            self.submitter_error = error

    def check_progress(self, *workers: Process) -> None:
        """Runs a task on each of the workers, and checks that the long tasks are unharmed."""
        require(self.submitter.is_alive(), f"the load stopped: {self.submitter_error}")
        for run in [self.submit(self.clis[0], f"on-{worker.name}") for worker in workers]:
            self.wait_for_success(run)
        for task in self.cluster.get(f"/v1/runs/{self.long_run}/tasks")["items"]:
            unharmed = task["state"] == "running" and task["attempts_begun"] == 1
            require(unharmed, f"the long task on {task['id']} was interrupted: {task}")

    def check_reasons(self, worker: Process) -> None:
        """Ends tasks by a worker, a timer and a user. Both releases must replicate the reasons."""
        cluster, reason = self.cluster, "postponed until Monday"
        tasks: list[dict[str, object]] = [
            {"id": "exits", "run": "exit 3", "runs_on": {"name": worker.name}},
            {"id": "stuck", "run": "true", "group": "nowhere", "dispatch_timeout": "100ms"},
            {"id": "waits", "run": "true", "delay": "1h"},
        ]
        self.apply(CANCELLED, tasks, edition=3)
        run = cluster.cli(self.new, "submit", CANCELLED, "-q").strip()

        def check_failed() -> None:
            counts = cluster.get(f"/v1/runs/{run}")["tasks"]
            expect(counts.get("failed") == 2, f"the tasks are {counts}")

        cluster.wait("two tasks to fail", check_failed)
        cluster.cli(self.new, "cancel", run, "--reason", reason)
        for server in cluster.servers:
            shown = [cluster.get(f"/v1/runs/{run}{part}", server) for part in ("", "/tasks")]
            for wanted in (reason, "in time: it waited for a worker"):
                require(wanted in str(shown), f"{server} does not show {wanted!r}: {shown}")

    def wait_for_success(self, run: str) -> None:
        def check() -> None:
            view = self.cluster.get(f"/v1/runs/{run}")
            problem = f"run {run} of {view['workflow']} is {view['state']}"
            expect(view.get("ended_at"), problem)
            require(view["state"] == "succeeded", problem)

        self.cluster.wait("a run to end", check)

    def events(self) -> defaultdict[tuple[str, str], list[str]]:
        """Returns the events in the ledger, by run and task."""
        events = defaultdict(list)
        # The last element is empty, or a line that a task is still writing.
        for line in self.ledger.read_text().split("\n")[:-1]:
            event, run, task = line.split()
            events[run, task].append(event)
        return events

    def runs(self) -> list[Any]:
        page = self.cluster.get("/v1/runs?limit=1000")
        runs = list(page["items"])
        while token := page.get("next_page_token"):
            page = self.cluster.get(f"/v1/runs?limit=1000&page_token={token}")
            runs += page["items"]
        return [run for run in runs if run["workflow"] not in (CANCELLED, "imports")]

    def finish(self) -> str:
        """Ends the load, checks all of it, and returns a summary."""
        self.stop()
        schedule_end = time.time()

        def check_decided() -> None:
            decided_to = self.cluster.get("/v1/schedules/scheduled")["decided_to"]
            expect(seconds(decided_to) >= schedule_end, f"it is decided up to {decided_to}")

        self.cluster.wait("the schedule to fire", check_decided)
        self.cluster.cli(self.new, "schedule", "pause", "scheduled")
        runs = self.runs()
        for run in runs:
            if run["state"] != "succeeded":
                self.wait_for_success(run["id"])
        self.check_runs(runs)
        tasks = self.check_ledger(runs)
        times = self.check_schedule(runs, schedule_end)
        self.check_logs(runs)
        return (
            f"{len(runs)} runs succeeded; {tasks} tasks ran exactly once; "
            f"{times} scheduled times fired exactly once"
        )

    def check_runs(self, runs: list[Any]) -> None:
        stored = Counter(run["id"] for run in runs if run["workflow"] != "scheduled")
        acknowledged = Counter(self.acknowledged)
        lost, extra = list(acknowledged - stored), list(stored - acknowledged)
        require(not lost, f"acknowledged runs are missing: {lost}")
        require(not extra, f"runs exist that were never acknowledged: {extra}")

    def check_ledger(self, runs: list[Any]) -> int:
        events = self.events()
        expected = {(run["id"], task) for run in runs for task in self.tasks[run["workflow"]]}
        unknown = sorted(events.keys() - expected)
        require(not unknown, f"tasks ran that the cluster does not know: {unknown}")
        for run, task in sorted(expected):
            found = events[run, task]
            require(
                found == ["start", "end"],
                f"task {task} of run {run} did not run exactly once; the ledger has {found}",
            )
        return len(expected)

    def check_schedule(self, runs: list[Any], end: float) -> int:
        fired = Counter(
            seconds(run["logical_time"]) for run in runs if run["workflow"] == "scheduled"
        )
        every_second = range(int(self.schedule_start) + 1, int(end) + 1)
        missed = [at for at in every_second if at % SCHEDULE_EVERY == 0 and at not in fired]
        repeated = [at for at, count in fired.items() if count > 1]
        require(not missed, f"scheduled times were missed (Unix time): {missed}")
        require(not repeated, f"scheduled times fired more than once (Unix time): {repeated}")
        return len(fired)

    def check_logs(self, runs: list[Any]) -> None:
        """Reads the logs of the long run and of a sample of runs from all stages."""
        sample = [run for run in runs if run["id"] == self.long_run] + runs[:: len(runs) // 12 + 1]
        readers = itertools.cycle(itertools.product(self.clis, self.cluster.servers))
        for run, (binary, server) in zip(sample, readers, strict=False):
            log = self.cluster.cli(binary, "logs", run["id"], via=server)
            for task, event in itertools.product(self.tasks[run["workflow"]], ["start", "end"]):
                line = f"{event} {run['id']} {task}\n"
                require(
                    log.count(line) == 1,
                    f"{binary.version} CLI against {server}: expected {line!r} once in {log!r}",
                )
