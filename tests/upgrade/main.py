"""Tests an upgrade from one release. Run it with `scripts/upgrade-test`.

The arguments are the binaries of that release and of the current code.

`Scenario.roll` and `Scenario.stop_and_start` list the steps. `cluster.py` manages the processes,
and `workload.py` generates the load and checks it.
"""

import json
import os
import re
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from pathlib import Path

from cluster import (
    SNAPSHOT_AFTER,
    Binary,
    Cluster,
    Failure,
    Process,
    Server,
    expect,
    require,
)
from imports import Imports
from namespaces import Team
from versions import OldVersions
from workload import Workload

REPOSITORY = Path(__file__).resolve().parents[2]

# Without a hold, the leader finalizes this many seconds after the last member is upgraded.
FINALIZE_AFTER = 30

# The interval at which the leader checks the versions of the members, in seconds.
FINALIZE_POLL = 5

# Nodes compare state digests at multiples of this log index.
DIGEST_EVERY = 4096

# A panic, a message that its receiver's format cannot hold, or diverged states.
TROUBLE = "panicked at|cannot hold a value|ERROR quorate_raft::(agreement|node::tasks::divergence)"

# No conversion can tell whether `+` adds numbers or joins text.
AMBIGUOUS = """
edition: 2
tasks:
  - {id: a, run: echo n=x >> "$QUORATE_OUTPUT"}
  - {id: b, needs: a, when: 'tasks.a.outputs.n + tasks.a.outputs.n == "xx"', run: "true"}
"""


class Scenario:
    """Upgrades three servers and a separate worker."""

    def __init__(self, cluster: Cluster, old: Binary, new: Binary) -> None:
        self.is_rolling = old.supported_version == new.supported_version - 1
        self.cluster = cluster
        self.old = old
        self.new = new
        self.started = time.monotonic()
        self.step("start three servers and a worker on the old binary")
        cluster.add_server("server-1", old)
        if self.is_rolling:
            # Writes are cheapest now. The mixed cluster then soon reaches a digest comparison.
            cluster.grow_log(DIGEST_EVERY - 1200)
        cluster.add_server("server-2", old)
        cluster.add_server("server-3", old)
        self.worker = cluster.add_worker("worker", old)
        self.load = Workload(cluster, old, new)
        self.load.store()
        self.imports = Imports(cluster, old, self.load.workers) if old.has_projects else None

    def step(self, title: str) -> None:
        print(f"{self.old.version} {time.monotonic() - self.started:4.0f}s  {title}", flush=True)

    def run(self) -> str:
        summary = self.roll() if self.is_rolling else self.stop_and_start()
        self.check_replicas()
        if self.old.has_projects:
            self.step("upgrade a node with many workflow versions")
            OldVersions(self.cluster.root / "versions", self.old).run(self.new)
        return summary

    def stop_and_start(self) -> str:
        """Upgrades a release that is too old to share a cluster with the current code."""
        cluster, old, new, load = self.cluster, self.old, self.new, self.load
        load.start(old)
        load.check_progress(*load.workers)

        self.step("drain the workers, and leave runs in the queue")
        for worker in load.workers:
            cluster.cli(old, "worker", "drain", worker.name)
        load.stop()
        for worker in load.workers:
            self.wait_for_tasks(worker, 0)
        for edition in old.editions:
            load.submit(old, f"short-{edition}")

        self.step("stop everything, and start it on the new binary")
        for process in reversed(load.workers):
            process.stop()
        for process in load.workers:
            process.start(new)
        cluster.wait_until_caught_up()
        for worker in load.workers:
            cluster.cli(new, "worker", "eligible", worker.name)
        load.start(new)
        load.check_progress(*load.workers)

        self.step("finalize, and check the runs, the ledger, the schedule and the logs")
        self.upgrade_command("finalize", held=False, is_final=True)
        self.check_converted()
        return load.finish()

    def roll(self) -> str:
        """Upgrades one process at a time, with a rollback on the way."""
        cluster, old, new = self.cluster, self.old, self.new
        first, second, third = cluster.servers
        team = Team(cluster, new, self.load.workers)
        self.load.start(old, new)

        self.step("use the new CLI against the old cluster, and hold the upgrade")
        self.check_cli(new, first)
        self.check_forecast(cluster)
        self.check_versions(held=False)
        self.upgrade_command("hold", held=True)
        self.check_versions(held=True)

        self.step("upgrade server-1 while it leads")
        cluster.make_leader(first)
        self.restart(first, new)
        self.lead_mixed_cluster(second)
        self.lead_mixed_cluster(first)

        self.step("upgrade server-2, which catches up from a snapshot of the old leader")
        self.restart_from_snapshot(second, new, leader=third)
        self.check_digests([first, second])
        self.lead_mixed_cluster(second)

        self.step("upgrade server-3, and check that only a cluster without a hold finalizes")
        self.restart(third, new)
        self.check_hold()

        self.step("roll server-1 back after it has written a snapshot")
        self.wait_for_own_snapshot(first)
        self.restart(first, old)
        self.lead_mixed_cluster(first)

        self.step("send the old server-1 a snapshot of a new leader, then upgrade it again")
        self.restart_from_snapshot(first, old, leader=second)
        self.restart(first, new)

        self.step("finalize, and run tasks on the old worker")
        self.check_versions(held=True)
        self.upgrade_command("finalize", held=False, is_final=True)
        self.check_versions(held=False, is_final=True)
        self.check_converted()
        self.load.check_reasons(self.worker)
        self.check_cli(old, third, is_final=True)
        self.check_forecast(cluster)

        self.step("check that old servers are refused")
        self.check_rollback_refused(third)
        self.check_join_refused()

        self.step("use a namespace beside the old worker and the old CLI")
        self.use_namespace(team)

        self.step("upgrade the worker")
        self.restart(self.worker, new)
        self.check_versions(held=False, is_final=True)

        self.step("rotate the cluster key")
        self.rotate_key()

        self.step("check the runs, the ledger, the schedule and the logs")
        summary = self.load.finish()
        team.finish()
        return summary

    def check_forecast(self, cluster: Cluster, *names: str) -> None:
        """Checks that `cluster upgrade check` finds exactly these workflows."""

        def check() -> None:
            done = cluster.try_cli(self.new, "cluster", "upgrade", "check", "-o", "json")
            expect(done.stdout, f"it failed: {done.stderr}")
            report = json.loads(done.stdout)
            expect(report["complete"], f"it could not read {report['unread']}")
            found = [(it["kind"], it["name"]) for it in report["findings"]]
            require(found == [("workflow", it) for it in names], f"the check reports {report}")
            require(all(it["reason"] and it["fix"] for it in report["findings"]), str(report))
            require(done.returncode == bool(names), f"exit code {done.returncode} for {report}")

        cluster.wait("`cluster upgrade check`", check)

    def check_converted(self) -> None:
        """Waits for the conversion, and runs converted workflows on every worker."""
        self.load.check_converted()
        self.load.check_progress(*self.load.workers)
        if self.imports:
            self.cluster.wait_for_version("imports", 2)
            self.imports.check(self.load.clis[0])

    def use_namespace(self, team: Team) -> None:
        first = self.cluster.servers[0]
        team.start(self.worker)
        team.run_on(first)
        self.check_cli(self.old, first, is_final=True)
        team.check_old_cli(self.old)
        self.restart(first, self.new)
        self.load.check_progress(self.worker)
        team.check_old_worker()

    def restart(self, process: Process, binary: Binary) -> None:
        process.stop()
        self.resume(process, binary)

    def resume(self, process: Process, binary: Binary) -> None:
        """Starts a stopped process, and waits until it works again."""
        process.start(binary)
        self.cluster.wait_until_caught_up()
        self.load.check_progress(process)

    def check_https(self) -> None:
        """Writes through every server, with HTTPS and with HTTP from loopback."""
        cluster = self.cluster
        ca = cluster.root / "ca.pem"
        ca.write_text(cluster.cli(self.new, "cluster", "ca", "--cluster-key", str(cluster.key)))

        def check() -> None:
            for server in cluster.servers:
                write = ["variable", "set", "written_by", server.name]
                https = ["--address", f"https://{server.address}", "--ca-cert", str(ca)]
                cluster.cli(self.new, *write, *https, via=server)
                cluster.cli(self.old, *write, via=server)

        cluster.wait("a write through every server", check)

    def rotate_key(self) -> None:
        """Replaces the key that the release generated. No process restarts."""
        cluster = self.cluster
        file, first = str(cluster.key), cluster.servers[0]
        old_key = shutil.copy(file, cluster.root / "old.key")

        def distribute(step: int) -> None:
            # The first server reads the file in its data folder. All others share `file`.
            shutil.copy(file, first.data / "cluster.key")

            def check() -> None:
                for process in self.load.workers:
                    reloads = process.output().count("reloaded the cluster keys")
                    expect(reloads == step, f"{process} has reloaded {reloads} times")

            cluster.wait("every process to reload its keys", check)
            self.check_https()
            self.load.check_progress(*self.load.workers)

        key_id = cluster.cli(self.new, "cluster", "key", "add", file).strip()
        distribute(1)
        cluster.cli(self.new, "cluster", "key", "promote", file, key_id)
        distribute(2)
        cluster.cli(self.new, "cluster", "key", "prune", file)
        distribute(3)
        for server in cluster.servers:
            args = ["cluster", "key", "check", str(old_key), "--server", server.address]
            output = cluster.try_cli(self.new, *args).stdout
            require(output.endswith(" refused\n"), f"{server} accepts the old key: {output}")

    def restart_from_snapshot(self, server: Server, binary: Binary, leader: Server) -> None:
        """Keeps a server down until the leader has purged the log entries that it lacks."""
        self.cluster.make_leader(leader)
        server.stop()
        stopped_at = self.cluster.last_index()
        # The log reaches back to the oldest snapshot file. The server may have uncommitted entries.
        while min(snapshots(leader), default=0) <= stopped_at + SNAPSHOT_AFTER:
            index = self.cluster.last_index()
            require(index < stopped_at + 50 * SNAPSHOT_AFTER, f"{leader} keeps old snapshots")
            self.cluster.grow_log(index + SNAPSHOT_AFTER)

        # Raft postpones the purge while a request to the stopped server is in flight.
        def check_purged() -> None:
            purged = self.cluster.purged_index(leader)
            expect(purged > stopped_at + SNAPSHOT_AFTER, f"it has purged up to entry {purged}")

        self.cluster.wait(f"{leader} to purge its log", check_purged)
        self.resume(server, binary)
        installed = re.search("snapshot.*installed|installed.*snapshot", server.output())
        require(installed, f"{server} caught up without a snapshot from {leader}")

    def wait_for_own_snapshot(self, server: Server) -> None:
        index = self.cluster.last_index()
        self.cluster.grow_log(index + 2 * SNAPSHOT_AFTER)
        self.cluster.wait(
            f"{server} to write a snapshot after entry {index}",
            lambda: expect(max(snapshots(server), default=0) > index, f"{snapshots(server)}"),
        )

    def lead_mixed_cluster(self, leader: Server) -> None:
        """Checks that all workers run tasks under this leader, and that finalizing fails."""
        self.cluster.make_leader(leader)
        self.load.check_progress(*self.load.workers)
        self.load.check_reasons(self.worker)
        if self.imports:
            self.imports.check(self.old)
        self.check_versions(held=True)
        done = self.cluster.try_cli(self.new, "cluster", "upgrade", "finalize", via=leader)
        require(done.returncode != 0, f"finalize succeeded with old members, led by {leader}")
        for server in self.cluster.servers:
            if server.binary != self.new:
                require(
                    re.search(rf"\bnode {server.id}\b", done.stderr),
                    f"finalize on {leader} does not name old node {server.id}: {done.stderr}",
                )

    def upgrade_command(self, verb: str, held: bool, is_final: bool = False) -> None:
        version = (self.new if is_final else self.old).supported_version
        view = json.loads(self.cluster.cli(self.new, "cluster", "upgrade", verb, "-o", "json"))
        require(
            (view["cluster_version"], view["held"]) == (version, held),
            f"`cluster upgrade {verb}` printed {view}; expected version {version}, held {held}",
        )

    def check_versions(self, held: bool, is_final: bool = False) -> None:
        """Checks the upgrade status through every server."""
        cluster = self.cluster
        version = (self.new if is_final else self.old).supported_version
        members = [
            {
                "id": server.id,
                "address": server.address,
                "version": server.binary.version,
                "supported_version": server.binary.supported_version,
            }
            for server in cluster.servers
        ]
        expected = {"cluster_version": version, "held": held, "members": members}

        def check() -> None:
            for server in cluster.servers:
                args = ["cluster", "upgrade", "status", "-o", "json"]
                views = [json.loads(cluster.cli(self.new, *args, via=server))]
                if server.binary == self.new:
                    views.append(cluster.get("/v1/cluster/upgrade", server))
                for view in views:
                    problem = f"{server} reports {view}; expected {expected}"
                    require(view["cluster_version"] <= version, problem)
                    expect({key: view[key] for key in expected} == expected, problem)
                if server.binary == self.new:
                    supported = views[-1]["supported_version"]
                    require(supported == self.new.supported_version, f"{server}: {views[-1]}")
                    text = cluster.cli(self.new, "cluster", "status", via=server)
                    shown = all(member.binary.version in text for member in cluster.servers)
                    expect(shown, f"`cluster status` on {server} omits a version:\n{text}")

        cluster.wait("the upgrade status", check)

    def check_hold(self) -> None:
        """Checks that the hold prevents automatic finalization.

        The control is a one-node cluster without a hold. It is upgraded later than the main
        cluster, so it must finalize by itself while the main cluster does not.
        """
        self.check_versions(held=True)
        control = Cluster(self.cluster.root / "no-hold")
        control.root.mkdir()
        server = control.add_server("server", self.old)
        (control.root / "ambiguous.yaml").write_text(AMBIGUOUS)
        control.cli(self.old, "apply", "-f", str(control.root / "ambiguous.yaml"))
        self.check_forecast(control, "ambiguous")
        server.stop()
        upgraded_at = time.monotonic()
        server.start(self.new)
        self.check_cli(self.old, self.cluster.servers[0])

        def check() -> None:
            view = control.get("/v1/cluster/upgrade")
            expect(view["cluster_version"] == self.new.supported_version, f"it reports {view}")

        control.wait("a cluster without a hold to finalize", check)
        delay = time.monotonic() - upgraded_at
        require(delay >= FINALIZE_AFTER, f"a cluster without a hold finalized after {delay:.0f} s")
        control.wait(
            "the workflow that cannot be converted to be paused",
            lambda: expect(control.get("/v1/workflows/ambiguous").get("pause"), "it is not"),
        )
        server.stop()
        # The two leaders do not poll their members at the same moments.
        time.sleep(max(0, upgraded_at + FINALIZE_AFTER + 2 * FINALIZE_POLL - time.monotonic()))
        self.load.check_progress(*self.load.workers)
        self.check_versions(held=True)

    def check_cli(self, binary: Binary, server: Server, is_final: bool = False) -> None:
        """Runs common commands of one version against a server of the other version."""
        # After the upgrade, an unchanged file gets the new defaults once.
        version = "v2" if is_final else "v1"
        run = self.load.submit(binary, "short-3", via=server)
        commands = [
            (["wait", run], ""),
            (["describe", run], "succeeded"),
            (["logs", run], f"end {run} last"),
            (["ls", "tasks", run], "right"),
            (["ls", "runs", "--workflow", "long"], "running"),
            (["ls", "workflows"], "scheduled"),
            (["ls", "workers"], "server-3"),
            (["apply", "-f", str(self.cluster.root / "short-3.json")], version),
            (["schedule", "history", "scheduled"], ""),
            (["variable", "set", "written_by", binary.version], ""),
            (["variable", "ls"], "written_by"),
            (["cluster", "status"], server.address),
            (["cluster", "health"], server.address),
        ]
        for args, wanted in commands:
            output = self.cluster.cli(binary, *args, via=server)
            require(
                wanted in output,
                f"{binary.version} CLI against {server}: `{' '.join(args)}` did not print "
                f"{wanted!r}:\n{output}",
            )

    def check_digests(self, quorum: list[Server]) -> None:
        """Makes the mixed cluster compare digests. `Cluster.status` fails on a difference."""
        index = (self.cluster.last_index() // DIGEST_EVERY + 1) * DIGEST_EVERY
        self.cluster.grow_log(index)

        def check() -> None:
            for server in self.cluster.servers:
                agreement = self.cluster.status(server)["agreement"]
                agreed = agreement["index"] >= index
                expect(agreed or server not in quorum, f"{server} reports {agreement}")

        self.cluster.wait(f"the digests at entry {index} to be compared", check)

    def wait_for_tasks(self, worker: Process, count: int) -> None:
        self.cluster.wait(
            f"{worker} to run {count} tasks",
            lambda: expect(self.cluster.worker(worker)["running"] == count, "it runs more"),
        )

    def check_rollback_refused(self, server: Server) -> None:
        cluster = self.cluster
        # Short tasks would write to the data folder while the server is down.
        cluster.cli(self.new, "worker", "drain", server.name)
        self.wait_for_tasks(server, 1)
        server.stop()

        def settled_checksums() -> dict[str, str]:
            checksums = server.checksums()
            time.sleep(0.5)
            expect(checksums == server.checksums(), "files are still changing")
            return checksums

        before = cluster.wait(f"the data folder of {server.name} to settle", settled_checksums)
        code = server.run_to_exit(self.old, "on finalized data")
        require(code > 0, f"{server} exited with {code} on finalized data:\n{server.log_tail()}")
        after = server.checksums()
        changed = sorted({name for name, _ in before.items() ^ after.items()} - {"lock"})
        require(not changed, f"{server} changed finalized data: {changed}")
        cluster.cli(self.new, "worker", "eligible", server.name)
        self.resume(server, self.new)

    def check_join_refused(self) -> None:
        server = self.cluster.new_server("late-server", self.old)
        code = server.run_to_exit(self.old, "when joining a finalized cluster")
        require(
            code > 0 and "version" in server.output(),
            f"{server} exited with {code}; expected a version error:\n{server.log_tail()}",
        )
        self.check_versions(held=False, is_final=True)

    def check_replicas(self) -> None:
        """Compares the final state of all nodes, and looks for earlier trouble in their logs."""

        def check() -> None:
            done = self.cluster.try_cli(self.new, "verify", "-o", "json")
            expect(done.stdout, f"`verify` failed: {done.stderr}")
            replicas = json.loads(done.stdout)["replicas"]
            require(not replicas["faults"], f"the replicas differ: {replicas['faults']}")
            expect(replicas["agreed"] == len(self.cluster.servers), f"`verify` found {replicas}")

        self.cluster.wait("all nodes to report the same state", check)
        for server in self.cluster.servers:
            self.cluster.status(server)
        for process in self.cluster.processes:
            for line in process.log.read_text(errors="replace").splitlines():
                trouble = re.search(TROUBLE, line)
                require(not trouble, f"{process.name} logged: {line}")


def snapshots(server: Server) -> list[int]:
    """Lists the log indexes of a server's snapshot files."""
    return [int(file.name.split("-")[0]) for file in server.data.glob("snapshots/*.snapshot")]


def supported_version(version: str) -> int:
    """Returns the format of a release, or else the latest format in the source."""
    releases = (REPOSITORY / "tests/pinned/releases.txt").read_text()
    if found := re.search(rf"^(\d+) {re.escape(version)} ", releases, re.MULTILINE):
        return int(found[1])
    source = (REPOSITORY / "raft/model/src/format.rs").read_text()
    (latest,) = re.findall(r"const LATEST: Self = Self::V(\d+)", source)
    return int(latest)


def install(source: str, path: Path) -> Binary:
    """Copies a binary, so that a rebuild during the test cannot replace it."""
    try:
        shutil.copy(source, path)
        output = subprocess.check_output([path, "--version"], text=True, stdin=subprocess.DEVNULL)
    except (OSError, subprocess.CalledProcessError) as error:
        raise Failure(f"cannot run {source}: {error}") from None
    require(output.startswith("quorate "), f"{source} is not a quorate binary")
    version = output.split()[1]
    return Binary(path, version, supported_version(version))


def isolate_environment(root: Path) -> None:
    """Keeps the user's contexts, settings and proxies away from the processes of the test."""
    for name in list(os.environ):
        if name.startswith(("QUORATE_", "XDG_")) or name.lower().endswith("_proxy"):
            del os.environ[name]
    os.environ.update(HOME=str(root), NO_COLOR="1")
    # Workers must not look for engines, and the free space of this machine must not matter.
    os.environ.update(QUORATE_KINDS="none", QUORATE_MIN_FREE_DISK="64Mi")


def main() -> int:
    # SIGTERM and SIGHUP clean up in the same way as Ctrl-C.
    for number in (signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, signal.default_int_handler)
    root = Path(tempfile.mkdtemp(prefix="quorate-upgrade-"))
    isolate_environment(root)
    cluster = Cluster(root)
    passed = False
    try:
        old, new = [install(path, root / f"quorate-{n}") for n, path in enumerate(sys.argv[1:])]
        require(old.version != new.version, f"two binaries have version {new.version}")
        scenario = Scenario(cluster, old, new)
        summary = scenario.run()
        elapsed = time.monotonic() - scenario.started
        print(f"passed: upgraded {old.version} to {new.version} in {elapsed:.0f} s\n{summary}")
        passed = True
    except Failure as failure:
        print(f"FAILED from {Path(sys.argv[1]).name}: {failure}", file=sys.stderr)
    except KeyboardInterrupt:
        print("interrupted", file=sys.stderr)
    finally:
        cluster.close()
        if passed:
            shutil.rmtree(root)
        else:
            for binary in root.glob("quorate-*"):
                binary.unlink()
            print(f"logs, data folders and the ledger are in {root}", file=sys.stderr)
    return 0 if passed else 1


if __name__ == "__main__":
    sys.exit(main())
