"""Runs a cluster of real processes on loopback, and talks to it through the CLI and the API."""

import contextlib
import ctypes
import hashlib
import http.client
import json
import os
import random
import signal
import socket
import subprocess
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path
from typing import Any, TypeVar

T = TypeVar("T")

# The limit for every wait, in seconds. Only a failing test waits this long.
DEADLINE = 90

# A restart must fit in the lease, even on a busy machine.
LEASE = "120s"

# The smallest value that `--snapshot-after` accepts.
SNAPSHOT_AFTER = 100

PR_SET_CHILD_SUBREAPER = 36


class Failure(Exception):
    """The test failed. The message gives the cause."""


class NotYet(Failure):
    """A failure that may be temporary. `Cluster.wait` retries it."""


def require(condition: object, problem: str) -> None:
    """Fails the test unless the condition holds."""
    if not condition:
        raise Failure(problem)


def expect(condition: object, problem: str) -> None:
    """Makes `Cluster.wait` try again unless the condition holds."""
    if not condition:
        raise NotYet(problem)


@dataclass(frozen=True)
class Binary:
    """A build of Quorate."""

    path: Path
    version: str
    # The highest cluster version that this build supports.
    supported_version: int

    @property
    def has_tls(self) -> bool:
        return self.supported_version >= 2

    @property
    def has_projects(self) -> bool:
        return self.supported_version >= 2

    @property
    def editions(self) -> range:
        """The editions in which this release can store a workflow."""
        return range(1, 2 + (self.supported_version >= 3) + (self.supported_version >= 5))

    @property
    def packs_versions(self) -> bool:
        return self.supported_version >= 3


class Process:
    """A server or a separate worker. Restarts keep its data folder and append to its log."""

    def __init__(self, root: Path, name: str, binary: Binary, args: list[str]) -> None:
        self.name = name
        self.binary = binary
        self.data = root / name
        self.log = root / f"{name}.log"
        self.args = [*args, "--data", str(self.data), "--name", name, "--label", f"name={name}"]
        self.child: subprocess.Popen[bytes] | None = None
        # While this is true, an exit fails the test.
        self.is_expected_up = False
        self.log_start = 0

    def start(self, binary: Binary) -> None:
        self.spawn(binary)
        self.is_expected_up = True

    def run_to_exit(self, binary: Binary, when: str) -> int:
        """Starts a process that should refuse to run, and returns its exit code."""
        self.spawn(binary)
        return self.wait_for_exit(when)

    def spawn(self, binary: Binary) -> None:
        self.binary = binary
        with self.log.open("ab", buffering=0) as log:
            log.write(f"==== starting the {binary.version} binary\n".encode())
            self.log_start = log.tell()
            # In its own session, so that Ctrl-C reaches only the test, which then cleans up.
            self.child = subprocess.Popen(
                [binary.path, *self.args],
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                start_new_session=True,
            )

    def stop(self) -> None:
        """Sends SIGTERM, which leaves the tasks running for the next process to adopt."""
        assert self.child is not None
        self.is_expected_up = False
        self.child.terminate()
        code = self.wait_for_exit("after SIGTERM")
        require(code == 0, f"{self} exited with {code} after SIGTERM:\n{self.log_tail()}")

    def wait_for_exit(self, when: str) -> int:
        assert self.child is not None
        try:
            return self.child.wait(DEADLINE)
        except subprocess.TimeoutExpired:
            raise Failure(f"{self} did not exit {when}:\n{self.log_tail()}") from None

    def unexpected_exit(self) -> int | None:
        """Returns the exit code if the process should be up but is not. Any thread may call it."""
        child = self.child
        code = child.poll() if child else None
        return code if self.is_expected_up and child is self.child else None

    def output(self) -> str:
        """Returns the log since the last start."""
        return self.log.read_bytes()[self.log_start :].decode(errors="replace")

    def log_tail(self) -> str:
        return "\n".join(f"    {line}" for line in self.output().splitlines()[-5:])

    def checksums(self) -> dict[str, str]:
        """Returns the SHA-256 of each file in the data folder, by relative path."""
        found = {}
        for path in self.data.rglob("*"):
            if path.is_file():
                with contextlib.suppress(FileNotFoundError), path.open("rb") as file:
                    digest = hashlib.file_digest(file, "sha256").hexdigest()
                    found[str(path.relative_to(self.data))] = digest
        return found

    def __str__(self) -> str:
        return f"{self.name} ({self.binary.version} binary)"


class Server(Process):
    """A server with a fixed address."""

    def __init__(self, root: Path, name: str, binary: Binary, args: list[str]) -> None:
        self.address = f"127.0.0.1:{free_port()}"
        # The node id. The cluster assigns it at the first start.
        self.id = 0
        options = ["--listen", self.address, "--lease", LEASE, "--election-timeout", "2s"]
        options += ["--snapshot-after", str(SNAPSHOT_AFTER)]
        options.append("--tls" if binary.has_tls else "--insecure")
        super().__init__(root, name, binary, ["server", *options, *args])


class Cluster:
    """Owns every process of the test. The cluster key and tokens are enabled."""

    def __init__(self, root: Path) -> None:
        self.root = root
        self.servers: list[Server] = []
        self.processes: list[Process] = []
        self.token = ""
        self.key = root / "cluster.key"
        self.is_closed = False
        # Keepers outlive their servers. As a subreaper we inherit them, so `close` finds them.
        arguments = map(ctypes.c_ulong, (1, 0, 0, 0))
        require(ctypes.CDLL(None).prctl(PR_SET_CHILD_SUBREAPER, *arguments) == 0, "prctl failed")

    def new_server(self, name: str, binary: Binary) -> Server:
        """Defines a server that will join the cluster, or create it if it is the first."""
        join = []
        if self.servers:
            join = ["--join", self.servers[0].address, "--cluster-key", str(self.key)]
        server = Server(self.root, name, binary, join)
        self.processes.append(server)
        return server

    def add_server(self, name: str, binary: Binary, *options: str) -> Server:
        """Starts a server and waits until it is a voter."""
        server = self.new_server(name, binary)
        server.args += options
        server.start(binary)
        self.wait(
            f"{server} to listen",
            lambda: expect("listening on" in server.output(), f"\n{server.log_tail()}"),
        )
        if not self.servers:
            # The token in admin.token works only on its own node, so create a cluster-wide one.
            self.token = (server.data / "admin.token").read_text().strip()
            args = ["token", "create", "upgrade-test", "--role", "admin", "-o", "json"]
            self.token = json.loads(self.cli(binary, *args, via=server))["token"]
            self.key.touch(mode=0o600)
            self.key.write_bytes((server.data / "cluster.key").read_bytes())
        self.servers.append(server)

        def voter_id() -> int:
            # Ask the first server: a joining node rejects our token until it has caught up.
            members = self.status(self.servers[0])["members"]
            ids = [m["id"] for m in members if m["address"] == server.address and m["voter"]]
            expect(ids, f"the members are {members}")
            return int(ids[0])

        server.id = self.wait(f"{server} to become a voter", voter_id)
        self.wait_for_worker(server)
        return server

    def add_worker(self, name: str, binary: Binary) -> Process:
        args = ["worker", "--cluster-key", str(self.key)]
        for server in self.servers:
            args += ["--server", server.address]
        worker = Process(self.root, name, binary, args)
        self.processes.append(worker)
        worker.start(binary)
        self.wait_for_worker(worker)
        return worker

    def running(self) -> list[Server]:
        return [server for server in self.servers if server.is_expected_up]

    def wait(self, what: str, attempt: Callable[[], T]) -> T:
        """Repeats `attempt` while it raises `NotYet`. Fails at once if a process has exited."""
        until = time.monotonic() + DEADLINE
        while True:
            require(not self.is_closed, "the test has ended")
            for process in self.processes:
                code = process.unexpected_exit()
                if code is not None:
                    raise Failure(f"{process} exited with {code}:\n{process.log_tail()}")
            try:
                return attempt()
            except NotYet as problem:
                if time.monotonic() > until:
                    raise Failure(f"waited {DEADLINE} s for {what}: {problem}") from None
            time.sleep(0.2)

    def request(self, server: Server, method: str, path: str, body: object = None) -> Any:
        """Sends one API request and returns the JSON response."""
        return json.loads(self.request_text(server, method, path, body))

    def request_text(self, server: Server, method: str, path: str, body: object = None) -> str:
        headers = {"Authorization": f"Bearer {self.token}", "Content-Type": "application/json"}
        connection = http.client.HTTPConnection(server.address, timeout=30)
        try:
            connection.request(method, path, None if body is None else json.dumps(body), headers)
            response = connection.getresponse()
            text = response.read().decode()
        except (OSError, http.client.HTTPException) as error:
            raise NotYet(f"{method} {path} on {server}: {error}") from None
        finally:
            connection.close()
        problem = f"{method} {path} on {server}: {response.status} {text}"
        expect(response.status not in (429, 502, 503, 504), problem)
        require(response.status < 300, problem)
        return text

    def purged_index(self, server: Server) -> int:
        """Returns the last entry that a server has removed from its log."""
        text = self.wait("the metrics", lambda: self.request_text(server, "GET", "/metrics"))
        prefix = "quorate_raft_purged_index "
        values = [line.split()[1] for line in text.splitlines() if line.startswith(prefix)]
        require(values, f"{server} reports no purged index")
        return int(float(values[0]))

    def get(self, path: str, server: Server | None = None) -> Any:
        """Like `request`, but retries temporary errors. Uses any running server by default."""
        target = server or self.running()[0]
        return self.wait(f"GET {path}", lambda: self.request(target, "GET", path))

    def status(self, server: Server) -> Any:
        """Returns the cluster status as one node sees it. Fails on a state difference."""
        status = self.get("/v1/cluster", server)
        agreement = status["agreement"]
        require(not agreement["different"], f"{server} reports a state difference: {agreement}")
        return status

    def worker(self, process: Process) -> Any:
        workers = [w for w in self.get("/v1/workers")["items"] if w["name"] == process.name]
        expect(workers, f"{process} is not registered as a worker")
        require(len(workers) == 1, f"{process} is registered more than once: {workers}")
        return workers[0]

    def wait_for_worker(self, process: Process) -> None:
        self.wait(f"{process} to register", lambda: self.worker(process))

    def wait_for_version(self, workflow: str, version: int) -> None:
        def check() -> None:
            found = self.get(f"/v1/workflows/{workflow}")["version"]
            require(found <= version, f"{workflow} has version {found}, not {version}")
            expect(found == version, f"it has version {found}")

        self.wait(f"version {version} of {workflow}", check)

    def try_cli(
        self, binary: Binary, *args: str, via: Server | None = None
    ) -> subprocess.CompletedProcess[str]:
        """Runs a CLI command against one server, or by default against all of them."""
        addresses = ",".join(f"http://{s.address}" for s in ([via] if via else self.servers))
        try:
            return subprocess.run(
                [binary.path, *args, "--timeout", "60s"],
                env={**os.environ, "QUORATE_ADDR": addresses, "QUORATE_TOKEN": self.token},
                stdin=subprocess.DEVNULL,
                capture_output=True,
                text=True,
                timeout=DEADLINE,
                check=False,
            )
        except subprocess.TimeoutExpired:
            raise Failure(f"{binary.version} CLI: `{' '.join(args)}` did not exit") from None

    def cli(self, binary: Binary, *args: str, via: Server | None = None) -> str:
        """Runs a CLI command that must succeed, and returns its standard output."""
        done = self.try_cli(binary, *args, via=via)
        # Exit code 2 is a usage error, which no retry can fix.
        check = require if done.returncode == 2 else expect
        check(
            done.returncode == 0,
            f"{binary.version} CLI against {via or 'the cluster'}: `{' '.join(args)}` exited with "
            f"{done.returncode}: {(done.stderr + done.stdout).strip()}",
        )
        return done.stdout

    def last_index(self) -> int:
        return max(int(self.status(server)["committed_index"]) for server in self.running())

    def grow_log(self, index: int) -> None:
        """Writes a variable until the Raft log reaches `index`."""
        server = self.running()[0]

        def write(value: int) -> None:
            path, body = "/v1/variables/filler", {"value": value}
            self.wait("a write", lambda: self.request(server, "PUT", path, body))

        with ThreadPoolExecutor(4) as pool:
            while (last := self.last_index()) < index:
                list(pool.map(write, range(last, min(index, last + 200))))

    def wait_until_caught_up(self) -> None:
        """Waits until every server has a leader and has applied all that is committed now."""
        index = self.last_index()

        def check() -> None:
            for server in self.servers:
                status = self.status(server)
                caught_up = status["quorate"] and status["applied_index"] >= index
                expect(caught_up, f"{server} reports {status}")

        self.wait(f"all nodes to apply entry {index}", check)

    def make_leader(self, leader: Server) -> None:
        def transfer() -> None:
            if self.status(leader).get("leader") != leader.id:
                self.cli(leader.binary, "cluster", "leader", "transfer", "--to", str(leader.id))
            seen = [self.status(server).get("leader") for server in self.running()]
            expect(set(seen) == {leader.id}, f"the nodes name the leaders {seen}")

        self.wait(f"{leader} to become the leader", transfer)

    def close(self) -> None:
        """Stops every process that the test started, including keepers and tasks."""
        self.is_closed = True
        children = [process.child for process in self.processes if process.child is not None]
        for child in children:
            # Unlike SIGTERM, SIGINT also stops the tasks.
            child.send_signal(signal.SIGINT)
        until = time.monotonic() + 5
        for child in children:
            with contextlib.suppress(subprocess.TimeoutExpired):
                child.wait(max(0, until - time.monotonic()))
        # Killing a child makes its own children ours, so repeat until none is left.
        while pids := child_pids():
            for pid in pids:
                with contextlib.suppress(ProcessLookupError):
                    os.kill(pid, signal.SIGKILL)
                with contextlib.suppress(ChildProcessError):
                    os.waitpid(pid, os.WNOHANG)
            time.sleep(0.05)


def child_pids() -> list[int]:
    """Lists the direct children of this process."""
    pids = []
    for stat in Path("/proc").glob("[0-9]*/stat"):
        with contextlib.suppress(OSError):
            # The state and the parent's pid follow the command name, which is in parentheses.
            if int(stat.read_bytes().rpartition(b")")[2].split()[1]) == os.getpid():
                pids.append(int(stat.parent.name))
    return pids


def free_port() -> int:
    """Picks a port below the ephemeral range, so that no client takes it during a restart."""
    for port in random.sample(range(20_000, 32_000), 100):
        with socket.socket() as probe, contextlib.suppress(OSError):
            probe.bind(("127.0.0.1", port))
            return port
    raise Failure("found no free port between 20000 and 32000")
