"""Uses a namespace in a cluster that was upgraded, beside old workers and old CLIs."""

import json
import shlex
import tempfile
from pathlib import Path

from cluster import Binary, Cluster, Process, expect, require

NAME = "销售"

# These show data of the whole cluster, which then has names that an old CLI cannot decode.
OLD_COMMANDS = [
    *(f"ls {kind}" for kind in ("runs", "workflows", "workers", "queue", "tokens")),
    *(f"{noun} ls" for noun in ("schedule", "backfill", "pool", "variable", "secret", "channel")),
    "audit",
    "log -n 1000",
    "describe worker/server-1",
    "cluster status",
]


class Team:
    """A namespace whose workflow has the name of one in `default`, and one task per worker."""

    def __init__(self, cluster: Cluster, new: Binary, workers: list[Process]) -> None:
        self.cluster = cluster
        self.new = new
        self.workers = workers
        self.run = ""
        # The tasks of a namespace cannot see /tmp.
        self.folder = tempfile.TemporaryDirectory(prefix="quorate-team-", dir="/var/tmp")
        self.ledger = Path(self.folder.name) / "ledger"
        self.ledger.touch()
        self.project = cluster.root / "team"
        self.project.mkdir()
        script = (
            f"cd {shlex.quote(self.folder.name)}\n"
            'echo "start $QUORATE_TASK $QUORATE_NAMESPACE ${{ vars.stage }}" >> ledger\n'
            "until [ -e release ]; do sleep 0.5; done\n"
            'echo "end $QUORATE_TASK" >> ledger'
        )
        tasks = [
            {"id": one.name, "run": script, "pool": "db", "runs_on": {"name": one.name}}
            for one in workers
        ]
        workflow = {"schedule": {"every": "1s"}, "tasks": tasks}
        target = {"namespace": NAME, "schedules": False, "variables": {"stage": "dev"}}
        settings = {"pools": {"db": len(workers)}, "targets": {"dev": target}}
        (self.project / "short.json").write_text(json.dumps(workflow))
        (self.project / "quorate.project.yaml").write_text(json.dumps(settings))
        self.apply = ["apply", str(self.project), "--target", "dev", "--prune", "--yes"]

    def check_refused(self) -> None:
        """Checks that no server of an unfinished upgrade takes the namespace for `default`."""
        commands = [
            ["namespace", "create", NAME],
            ["namespace", "set", "default", "--schedules", "off"],
            self.apply,
            ["delete", "short", "--yes", "--namespace", NAME],
            ["delete", f"{NAME}::short", "--yes"],
            ["token", "create", "team", "--role", "admin", "--namespace", NAME],
            ["token", "create", "team", "--role", "admin", "--namespace", f"{NAME},other"],
        ]
        for server in self.cluster.servers:
            for args in commands:
                done = self.cluster.try_cli(self.new, *args, via=server)
                require(done.returncode not in (0, 2), f"{args} on {server}: {done}")
        require(self.cluster.get("/v1/workflows/short")["version"] == 1, "`short` has changed")

    def start(self) -> None:
        """Deploys with a team token, and starts a run that lasts until `finish`."""
        cluster = self.cluster
        cluster.cli(self.new, "namespace", "create", NAME)
        create = ["token", "create", "team", "--role", "author", "--namespace", NAME]
        token = ["--token", cluster.cli(self.new, *create).strip()]
        cluster.wait("the token to work", lambda: cluster.cli(self.new, "whoami", *token))
        cluster.cli(self.new, *self.apply, *token)
        self.run = cluster.cli(self.new, "submit", f"{NAME}::short", "-q", *token).strip()
        self.check_running()

    def starts(self) -> list[str]:
        return [f"start {one.name} {NAME} dev" for one in self.workers if one.binary == self.new]

    def lines(self) -> list[str]:
        return sorted(self.ledger.read_text(encoding="utf-8").splitlines())

    def check_running(self) -> None:
        """Checks that each new worker has started its task once, and no old worker has."""
        self.cluster.wait(
            "the tasks of the namespace to run",
            lambda: expect(self.lines() == sorted(self.starts()), f"the ledger is {self.lines()}"),
        )

    def check_old_cli(self, binary: Binary) -> None:
        for command in OLD_COMMANDS:
            self.cluster.cli(binary, *command.split())

    def finish(self) -> None:
        self.check_running()
        (self.ledger.parent / "release").touch()
        self.cluster.cli(self.new, "wait", self.run)
        expected = sorted(self.starts() + [f"end {one.name}" for one in self.workers])
        require(self.lines() == expected, f"the ledger of the namespace is {self.lines()}")
        runs = self.cluster.cli(self.new, "ls", "-q", "--namespace", NAME).split()
        require(runs == [self.run], f"a schedule that is off has started runs: {runs}")
        self.folder.cleanup()
