"""Tests a rolling upgrade from one release. Run it with `scripts/upgrade-test`.

The arguments are the binaries of that release, of each later release, and of the current code.

`Scenario.run` lists the steps. `cluster.py` manages the processes, and `workload.py` generates
the load and checks it.
"""

import contextlib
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
    NotYet,
    Process,
    Server,
    expect,
    require,
)
from imports import SHIPPED_FIRST, Imports
from namespaces import Team
from predictions import Predictions
from versions import OldVersions
from workload import Workload

REPOSITORY = Path(__file__).resolve().parents[2]

# Without a hold, the leader finalizes this many seconds after the last member is upgraded.
FINALIZE_AFTER = 30

# The interval at which the leader checks the versions of the members, in seconds.
FINALIZE_POLL = 5

# Nodes compare state digests at multiples of this log index.
DIGEST_EVERY = 4096

# A panic, a message that its receiver's format cannot hold, or diverged states. The log target of
# the last differs between releases.
TROUBLE = "panicked at|cannot hold a value|ERROR quorate_raft::(agreement|node::tasks::divergence)"


class Scenario:
    """Upgrades three servers and a separate worker, with a rollback on the way."""

    def __init__(self, cluster: Cluster, binaries: list[Binary]) -> None:
        old, *self.between, new = binaries
        cluster.starts_with_tls = old.has_tls
        self.cluster = cluster
        self.old = old
        self.new = new
        self.started = time.monotonic()
        self.step("start three servers and a worker on the old binary")
        cluster.add_server("server-1", old)
        # Writes are cheapest now. The mixed cluster then soon reaches a digest comparison.
        cluster.grow_log(DIGEST_EVERY - 1200)
        cluster.add_server("server-2", old)
        cluster.add_server("server-3", old)
        self.worker = cluster.add_worker("worker", old)
        self.load = Workload(cluster, old, new)
        self.team = Team(cluster, new, self.load.workers)
        self.imports = Imports(cluster, old, self.load.workers) if old.has_projects else None

    def step(self, title: str) -> None:
        print(f"{self.old.version} {time.monotonic() - self.started:4.0f}s  {title}", flush=True)

    def run(self) -> str:
        cluster, old, new = self.cluster, self.old, self.new
        first, second, third = cluster.servers
        self.load.start()

        self.step("use the new CLI against the old cluster, and hold the upgrade")
        self.check_cli(new, first)
        self.check_forecast()
        self.check_versions(held=False)
        self.upgrade_command("hold", held=True)
        self.check_versions(held=True)

        self.step("upgrade server-1 while it leads")
        cluster.make_leader(first)
        self.restart(first, new)
        self.lead_mixed_cluster(second)
        self.lead_mixed_cluster(first)
        if not old.has_namespaces:
            self.team.check_refused()

        for binary in self.between:
            self.step(f"run {binary.version} on server-2, so that each server has another release")
            self.restart(second, binary)
            for leader in (second, third, first):
                self.lead_mixed_cluster(leader)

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
        self.load.check_progress(self.worker)
        self.load.check_reasons(self.worker)
        self.check_cli(old, third)
        self.check_forecast()

        self.step("check that old servers are refused")
        self.check_rollback_refused(third)
        self.check_join_refused()

        self.step("use a namespace beside the old worker and the old CLIs")
        self.use_namespace()

        self.step("upgrade the worker")
        self.restart(self.worker, new)
        self.check_versions(held=False, is_final=True)

        if not cluster.starts_with_tls:
            self.step("turn TLS on, one server at a time")
            self.turn_tls_on()

        self.step("rotate the cluster key")
        self.rotate_key()

        self.step("check the runs, the ledger, the schedule, the logs and the replicas")
        summary = self.load.finish()
        self.team.finish()
        self.check_replicas()

        if old.has_projects:
            self.step("upgrade a node with many workflow versions")
            OldVersions(cluster.root / "versions", old).run(new)

        self.step("compare `cluster upgrade check` with the effects of an upgrade")
        Predictions(cluster.root / "predictions", old).run(new)
        return summary

    def check_forecast(self) -> None:
        """Runs `cluster upgrade check` while at least the worker is old."""

        def check() -> None:
            done = self.cluster.try_cli(self.new, "cluster", "upgrade", "check", "-o", "json")
            expect(done.stdout, f"it failed: {done.stderr}")
            report = json.loads(done.stdout)
            expect(report["complete"], f"it could not read {report['unread']}")
            expected = {"imports"} if self.old.supported_version == SHIPPED_FIRST else set()
            found = report["from"], {it["name"] for it in report["findings"]}
            require(found == (self.old.version, expected), f"the check reports {report}")

        self.cluster.wait("`cluster upgrade check`", check)

    def use_namespace(self) -> None:
        self.team.start(self.worker)
        with contextlib.suppress(NotYet):
            self.team.run_on(self.cluster.servers[0])
        for binary in (self.old, *self.between):
            self.check_cli(binary, self.cluster.servers[0])
            self.team.check_old_cli(binary)
        self.restart(self.cluster.servers[0], self.new)
        self.load.check_progress(self.worker)
        self.team.check_old_worker(self.worker)

    def restart(self, process: Process, binary: Binary) -> None:
        process.stop()
        self.resume(process, binary)

    def resume(self, process: Process, binary: Binary) -> None:
        """Starts a stopped process, and waits until it works again."""
        process.start(binary)
        self.cluster.wait_until_caught_up()
        self.load.check_progress(process)

    def turn_tls_on(self) -> None:
        """Checks each mix of servers under a leader that requires TLS and one that does not."""
        servers = self.cluster.servers
        for index, server in enumerate(servers):
            require(not server.refuses_plaintext(), f"{server} refuses plaintext with --insecure")
            server.require_tls()
            self.restart(server, self.new)
            require(server.refuses_plaintext(), f"{server} accepts plaintext with --tls")
            for leader in servers[index : index + 2]:
                self.cluster.make_leader(leader)
                self.check_https()
                self.load.check_progress(*self.load.workers)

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
            self.imports.check(leader)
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
        server.stop()
        # The two leaders do not poll their members at the same moments.
        time.sleep(max(0, upgraded_at + FINALIZE_AFTER + 2 * FINALIZE_POLL - time.monotonic()))
        self.load.check_progress(*self.load.workers)
        self.check_versions(held=True)

    def check_cli(self, binary: Binary, server: Server) -> None:
        """Runs common commands of one version against a server of the other version."""
        run = self.load.submit(binary, "short", via=server)
        commands = [
            (["wait", run], ""),
            (["describe", run], "succeeded"),
            (["logs", run], f"end {run} last"),
            (["ls", "tasks", run], "right"),
            (["ls", "runs", "--workflow", "long"], "running"),
            (["ls", "workflows"], "scheduled"),
            (["ls", "workers"], "server-3"),
            (["apply", "-f", str(self.cluster.root / "short.json")], "v1"),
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

    def check_rollback_refused(self, server: Server) -> None:
        cluster = self.cluster
        # Short tasks would write to the data folder while the server is down.
        cluster.cli(self.new, "worker", "drain", server.name)
        cluster.wait(
            f"the short tasks on {server} to end",
            lambda: expect(cluster.worker(server)["running"] == 1, "some are still running"),
        )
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
        binaries = [install(path, root / f"quorate-{n}") for n, path in enumerate(sys.argv[1:])]
        old, new = binaries[0], binaries[-1]
        require(binaries[-2].version != new.version, f"two binaries have version {new.version}")
        scenario = Scenario(cluster, binaries)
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
