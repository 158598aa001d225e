"""Uses a namespace in a cluster that was upgraded, beside a worker and a CLI of the old release."""

import json
import shlex
import tempfile
from pathlib import Path

from cluster import Binary, Cluster, Process, expect, require

NAME = "销售"

# A worker that joins after the upgrade.
FRESH = "fresh-worker"

# These show data of the whole cluster.
OLD_COMMANDS = [
    *(f"ls {kind}" for kind in ("runs", "workflows", "workers", "queue", "tokens")),
    *(f"{noun} ls" for noun in ("schedule", "backfill", "pool", "variable", "secret", "channel")),
    "audit",
    "log -n 1000",
    f"describe worker/{FRESH}",
    "cluster status",
]


class Team:
    """A namespace whose workflows have the names of those in `default`."""

    def __init__(self, cluster: Cluster, new: Binary, workers: list[Process]) -> None:
        self.cluster = cluster
        self.new = new
        self.workers = workers
        self.long_run = ""
        self.queued_run = ""
        self.token = ""
        self.succeeded: list[str] = []
        # The tasks of a namespace cannot see /tmp.
        self.folder = tempfile.TemporaryDirectory(prefix="quorate-team-", dir="/var/tmp")
        self.ledger = Path(self.folder.name) / "ledger"
        self.ledger.touch()
        self.project = cluster.root / "team"
        self.project.mkdir()
        # Each task also records whether it can see the ledger of `default`.
        script = (
            f"cd {shlex.quote(self.folder.name)}\n"
            f"test -e {shlex.quote(str(cluster.root / 'ledger'))} && seen=exposed || seen=hidden\n"
            'echo "$QUORATE_RUN_ID $QUORATE_NAMESPACE $STAGE $seen" >> ledger\n'
        )
        common = {"schedule": {"every": "1s"}, "env": {"STAGE": "${{ vars.stage }}"}, "pool": "db"}
        wait = "until [ -e release ]; do sleep 0.5; done"
        workflows = {f"on-{one.name}": (one.name, script) for one in workers}
        for name, (worker, run) in {**workflows, "short": (FRESH, script + wait)}.items():
            workflow = {**common, "runs_on": {"name": worker}, "run": run}
            (self.project / f"{name}.json").write_text(json.dumps(workflow))
        target = {"namespace": NAME, "schedules": False, "variables": {"stage": "dev"}}
        settings = {"pools": {"db": len(workers)}, "targets": {"dev": target}}
        (self.project / "quorate.project.yaml").write_text(json.dumps(settings))
        self.apply = ["apply", str(self.project), "--target", "dev", "--prune", "--yes"]

    def cli(self, *args: str) -> str:
        return self.cluster.cli(self.new, *args, "--namespace", NAME, "--token", self.token).strip()

    def start(self, old_worker: Process) -> None:
        """Deploys with a team token, and starts a run that lasts until `finish`."""
        cluster = self.cluster
        cluster.add_worker(FRESH, self.new)
        cluster.cli(self.new, "namespace", "create", NAME)
        create = ["token", "create", "team", "--role", "author", "--namespace", NAME]
        self.token = cluster.cli(self.new, *create).strip()
        cluster.wait("the token to work", lambda: self.cli("whoami"))
        self.cli(*self.apply)
        self.queued_run = self.cli("submit", f"on-{old_worker.name}", "-q")
        self.long_run = self.cli("submit", "short", "-q")

        def check_started() -> None:
            expect(any(line.startswith(self.long_run) for line in self.lines()), "it has not")

        cluster.wait("the team's task to start", check_started)

    def lines(self) -> list[str]:
        return sorted(self.ledger.read_text(encoding="utf-8").splitlines())

    def check_old_cli(self, binary: Binary) -> None:
        for command in OLD_COMMANDS:
            self.cluster.cli(binary, *command.split())

    def check_old_worker(self) -> None:
        self.cli("wait", self.queued_run)
        self.succeeded.append(self.queued_run)

    def run_on(self, worker: Process) -> None:
        run = self.cli("submit", f"on-{worker.name}", "-q")
        self.cli("wait", run)
        self.succeeded.append(run)

    def finish(self) -> None:
        """Runs a task on each upgraded worker, which must be idle by now, and checks the ledger."""
        for worker in self.workers:
            self.run_on(worker)
        (self.ledger.parent / "release").touch()
        self.cli("wait", self.long_run)
        expected = sorted(f"{run} {NAME} dev hidden" for run in [self.long_run, *self.succeeded])
        require(self.lines() == expected, f"the team's ledger is {self.lines()}, not {expected}")
        require(not self.cli("ls", "--trigger", "schedule", "-q"), "a schedule has fired")
        self.folder.cleanup()
