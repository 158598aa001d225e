"""Commands, polling, a private podman and a CLI user, which all deployment checks share."""

import json
import os
import shutil
import subprocess
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any, TypeVar

T = TypeVar("T")

DEPLOY = Path(__file__).resolve().parents[2] / "deploy"
IMAGE = "localhost/quorate:check"
USER = 10001
DEADLINE_SECONDS = 300


class CheckFailed(Exception):
    """A check did not hold, or a command failed."""


def attempt(*command: str | Path, stdin: str = "") -> subprocess.CompletedProcess[str]:
    """Runs a command that may fail."""
    try:
        return subprocess.run(
            command,
            input=stdin,
            capture_output=True,
            text=True,
            timeout=DEADLINE_SECONDS,
            check=False,
        )
    except subprocess.TimeoutExpired as error:
        raise CheckFailed(str(error)) from error


def run(*command: str | Path, stdin: str = "") -> str:
    """Runs a command that must succeed, and returns its output."""
    done = attempt(*command, stdin=stdin)
    if done.returncode != 0:
        line = " ".join(map(str, command))
        raise CheckFailed(f"`{line}` exited with {done.returncode}:\n{done.stdout}{done.stderr}")
    return done.stdout


def expect(claim: str, found: object, wanted: object = True) -> None:
    if found != wanted:
        raise CheckFailed(f"{claim}: expected {wanted!r}, found {found!r}")
    print(f"ok  {claim}", flush=True)


def until(what: str, poll: Callable[[], T | None]) -> T:
    """Polls until the result is true, and returns it. A failed command counts as false."""
    deadline, last = time.monotonic() + DEADLINE_SECONDS, ""
    while time.monotonic() < deadline:
        try:
            if found := poll():
                return found
        except CheckFailed as failure:
            last = f"; {failure}"
        time.sleep(0.5)
    raise CheckFailed(f"timed out waiting until {what}{last}")


def inspect(container: str) -> Any:
    return json.loads(run("podman", "container", "inspect", container))[0]


def address_of(container: str) -> str:
    (network,) = inspect(container)["NetworkSettings"]["Networks"].values()
    return str(network["IPAddress"])


def log_of(container: str) -> str:
    done = attempt("podman", "logs", container)
    return done.stdout + done.stderr


class Site:
    """A temporary folder with podman's storage, and the processes started for the checks."""

    def __init__(self, root: Path, binary: Path) -> None:
        self.root, self.logs, self.binary = root, root / "logs", root / "context" / "quorate"
        self.processes: list[subprocess.Popen[bytes]] = []
        for folder in [self.logs, self.binary.parent, root / "home"]:
            folder.mkdir()
        shutil.copy(binary, self.binary)
        # crun refuses hybrid cgroups, and podman's default limits may exceed the machine's.
        (root / "containers.conf").write_text(f"""
            [containers]
            default_ulimits = ["nofile=1024:1024", "nproc=1024:1024"]
            log_driver = "k8s-file"
            [engine]
            runtime = "runc"
            cgroup_manager = "cgroupfs"
            events_logger = "file"
            [network]
            network_backend = "netavark"
            network_config_dir = "{root}/networks"
        """)
        (root / "storage.conf").write_text(f"""
            [storage]
            driver = "overlay"
            graphroot = "{root}/storage"
            runroot = "/run/storage"
        """)
        # No setting of the caller may point a tool at a real cluster, engine or proxy.
        path = os.environ["PATH"]
        os.environ.clear()
        os.environ.update(
            PATH=path,
            HOME=str(root / "home"),
            CONTAINERS_CONF=str(root / "containers.conf"),
            CONTAINERS_STORAGE_CONF=str(root / "storage.conf"),
        )

    def start(self, name: str, *command: str | Path) -> subprocess.Popen[bytes]:
        """Starts a process in the background, with its output in the logs."""
        with open(self.logs / f"{name}.log", "ab") as log:
            process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log)
        self.processes.append(process)
        return process

    def remove_containers(self) -> None:
        for name in attempt("podman", "ps", "--all", "--format={{.Names}}").stdout.split():
            (self.logs / f"{name}.log").write_text(log_of(name))
        attempt("podman", "rm", "--all", "--force", "--time=0")

    def close(self) -> None:
        """Ends all processes and removes everything large. The logs stay."""
        for process in self.processes:
            process.kill()
            process.wait()
        self.remove_containers()
        attempt("umount", "--recursive", self.root / "storage" / "overlay")
        for name in ["storage", "context", "base", "etcd", "pods"]:
            shutil.rmtree(self.root / name, ignore_errors=True)


class Client:
    """A user of the CLI outside the containers, with a token and the cluster's CA."""

    def __init__(self, site: Site, address: str, token: str, ca_pem: str) -> None:
        ca_file = site.root / "ca.pem"
        ca_file.write_text(ca_pem)
        self.command: list[str | Path] = [site.binary, "--address", address, "--token", token]
        self.command += ["--ca-cert", ca_file]

    def run(self, *arguments: str, stdin: str = "") -> str:
        return run(*self.command, *arguments, stdin=stdin)

    def json(self, *arguments: str) -> Any:
        return json.loads(self.run(*arguments, "-o", "json"))

    def submit(self, script: str, **task: object) -> str:
        """Starts a run with one task, which is not repeated if it is lost."""
        tasks = [{"id": "main", "run": script, "on_lost": "fail", **task}]
        workflow = json.dumps({"name": "check", "tasks": tasks})
        return self.run("submit", "-", stdin=workflow).split()[0]

    def start(self, script: str, **task: object) -> str:
        """Like `submit`, and waits until the script runs."""
        run_id = self.submit(f"echo started; {script}", **task)
        until("the task starts", lambda: "started" in self.run("logs", run_id))
        return run_id

    def result(self, run_id: str) -> tuple[bool, list[str]]:
        """Waits for a run. Returns whether it succeeded, and the lines that its task printed."""
        succeeded = attempt(*self.command, "wait", run_id).returncode == 0
        return succeeded, self.run("logs", run_id, "main").splitlines()

    def live_workers(self) -> dict[str, Any]:
        workers = self.json("ls", "workers")["items"]
        return {worker["name"]: worker for worker in workers if worker["state"] == "live"}

    def voters(self) -> list[int]:
        """Returns the ids of the voters, or nothing while there is also a learner."""
        members = self.json("cluster", "status")["members"]
        ids = sorted(member["id"] for member in members)
        return ids if all(member["voter"] for member in members) else []

    def print_modes(self) -> None:
        worker = next(iter(self.live_workers().values()))
        print(f"    containment: {worker['containment']}, isolation: {worker.get('isolation')}")
