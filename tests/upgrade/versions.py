"""Checks that an upgrade shrinks a node with many workflow versions, and that they still work."""

import subprocess
from pathlib import Path

from cluster import SNAPSHOT_AFTER, Binary, Cluster, expect, require

VERSIONS = 40

# Makes each version about 200 KB large.
PADDING = "".join(f"# {line:0>97}\n" for line in range(2000))


class OldVersions:
    """One server with a workflow whose script and project file both name their version."""

    def __init__(self, root: Path, old: Binary) -> None:
        self.project = root / "project"
        self.project.mkdir(parents=True)
        self.ledger = root / "ledger"
        self.cluster = Cluster(root)
        self.server = self.cluster.add_server("server", old)

    def cli(self, *args: str) -> str:
        return self.cluster.cli(self.server.binary, *args)

    def source(self, version: int) -> str:
        script = f"echo script {version}, $(cat lib.txt) > '{self.ledger}'"
        return f"{PADDING}files: [lib.txt]\ntasks:\n  - id: write\n    run: {script}\n"

    def snapshot_bytes(self) -> int:
        try:
            return sum(file.stat().st_size for file in self.server.data.glob("snapshots/*"))
        except FileNotFoundError:
            return self.snapshot_bytes()

    def check_run(self, version: int, *args: str) -> None:
        self.ledger.write_text("")
        self.cli(*args, "--wait")
        seen = self.ledger.read_text()
        require(seen == f"script {version}, file {version}\n", f"{args} wrote {seen!r}")

    def run(self, new: Binary) -> None:
        cluster, server, file = self.cluster, self.server, self.project / "etl.yaml"
        for version in range(1, VERSIONS + 1):
            file.write_text(self.source(version))
            (self.project / "lib.txt").write_text(f"file {version}")
            self.cli("apply", "-f", str(file))
        self.check_run(2, "submit", "etl", "--version", "2")
        deployed = cluster.last_index()
        cluster.grow_log(deployed + 2 * SNAPSHOT_AFTER + 20)
        cluster.wait("two snapshots", lambda: expect(cluster.purged_index(server) > deployed, "no"))
        before, listed = self.snapshot_bytes(), cluster.get("/v1/workflows/etl/versions")["items"]
        if server.binary.packs_versions:
            # Nothing is left to shrink, so compare with two snapshots of whole versions.
            before = 2 * VERSIONS * len(PADDING)

        server.stop()
        server.start(new)
        cluster.wait("the upgrade", lambda: self.cli("cluster", "upgrade", "finalize"))
        cluster.wait_for_version("etl", VERSIONS + 1)

        def check_size() -> None:
            after = self.snapshot_bytes()
            expect(after < before / 10, f"they have {after} bytes, and had {before}")

        cluster.wait("the snapshots to shrink", check_size)
        server.stop()
        server.start(new)
        converted, *kept = cluster.get("/v1/workflows/etl/versions")["items"]
        require(converted["version"] == VERSIONS + 1 and kept == listed, "the list changed")
        self.check_uses()
        self.check_copies()

    def check_uses(self) -> None:
        self.check_run(2, "retry", "@last", "--only", "write", "--version", "original")
        self.check_run(1, "submit", "etl", "--version", "1")
        caller = self.project / "caller.yaml"
        caller.write_text("tasks:\n  - id: call\n    workflow: {name: etl, version: 3}\n")
        self.check_run(3, "submit", str(caller))
        diff = self.cluster.try_cli(self.server.binary, "diff", "etl@4", "etl@5").stdout
        require("script 4," in diff and "script 5," in diff, f"the diff is {diff!r}")
        self.cluster.request(self.server, "POST", "/v1/workflows/etl/versions/6/restore", {})
        self.check_run(6, "submit", "etl")

    def check_copies(self) -> None:
        """Reads old versions from an earlier state, from a new node and with `verify`."""
        cluster, binary = self.cluster, self.server.binary
        caller = self.project / "caller.yaml"
        caller.write_text("tasks:\n  - id: other\n    run: date\n")
        self.cli("apply", "-f", str(caller))
        earlier = cluster.last_index()
        cluster.grow_log(earlier + 1)
        diff = cluster.try_cli(binary, "at", str(earlier), "diff", "caller@1", "caller@2")
        require("- tasks.call:" in diff.stdout, f"the diff at entry {earlier} is {diff}")
        joined = cluster.add_server("joined", binary)
        for version in range(1, VERSIONS + 1):
            found = cluster.get(f"/v1/workflows/etl/versions/{version}", joined)
            require(found["source"] == self.source(version), f"version {version} differs")
        for server in cluster.servers[::-1]:
            server.stop()
            command = [str(binary.path), "verify", "--data", str(server.data)]
            done = subprocess.run(command, capture_output=True, text=True, check=False)
            require(done.returncode == 0, f"verify on {server}: {done.stdout}{done.stderr}")
