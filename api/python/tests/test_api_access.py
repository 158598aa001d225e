"""`api_access` on real servers. A waiting task hands its token to the test, which acts for it."""

from __future__ import annotations

import json
import os
import shlex
import signal
import socket
import subprocess
import uuid
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path
from typing import Any
from unittest import mock

import pytest
from cluster import BINARY, Node, started, until

from quorate._airflow.cluster import Cluster, Expired, Lost
from quorate.client import ApiError, Client, Unavailable

Json = dict[str, Any]


class Team:
    """A new namespace, and its admin."""

    def __init__(self, node: Node, folder: Path) -> None:
        self.node, self.folder, self.name = node, folder, f"t{uuid.uuid4().hex[:8]}"
        self.client = Client(node.address, token=f"@{node.data}/admin.token", namespace=self.name)
        self.client.request("POST", "/v1/namespaces", {"name": self.name})

    def put(self, path: str, **body: object) -> None:
        self.client.request("PUT", f"/v1/{path}", body)

    def get(self, path: str) -> Any:
        return self.client.request("GET", f"/v1/{path}")

    def run(self, name: str, *tasks: Json) -> str:
        self.put(f"workflows/{name}", name=name, tasks=tasks)
        return self.client.submit(name)

    def hold(self, *before: Json, **keys: object) -> str:
        """Start a task that saves its environment, and exits with the code given to `end`."""
        script = f"""cd {self.folder}; echo "token $QUORATE_TOKEN"
            env | grep ^QUORATE_ > new; mv new env$QUORATE_ATTEMPT
            until test -s end$QUORATE_ATTEMPT; do sleep 0.05; done; exit $(cat end$QUORATE_ATTEMPT)"""
        return self.run("held", *before, {"id": "hold", "api_access": True, "run": script, **keys})

    def end(self, code: int = 0, attempt: int = 1) -> None:
        (self.folder / f"end{attempt}").write_text(str(code))

    def env(self, attempt: int = 1) -> dict[str, str]:
        until((file := self.folder / f"env{attempt}").exists)
        return dict(line.split("=", 1) for line in file.read_text().splitlines())

    def task(self, attempt: int = 1, timeout: float = 60, **changes: str) -> Cluster:
        with mock.patch.dict(os.environ, self.env(attempt) | changes, clear=True):
            return Cluster(timeout)


def secure_flags(folder: Path) -> list[str]:
    subprocess.run([BINARY, "secret", "new-key", folder / "keys"], check=True)
    subprocess.run([BINARY, "cluster", "key", "new", folder / "key"], check=True)
    return ["--tls", f"--secret-keys={folder}/keys", f"--cluster-key={folder}/key"]


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Node]:
    """A server whose own certificate is not from the cluster's CA."""
    folder = tmp_path_factory.mktemp("access")
    command = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=other"
    subprocess.run([*command.split(), "-keyout", "tls", "-out", "cert"], cwd=folder, check=True)
    own = [f"--tls-cert={folder}/cert", f"--tls-key={folder}/tls", "--trust-namespace=*"]
    with started(folder / "node", "server", *secure_flags(folder), *own) as found:
        yield found


@pytest.fixture
def team(node: Node, tmp_path: Path) -> Iterator[Team]:
    yield (found := Team(node, tmp_path))
    found.end()
    found.end(attempt=2)


def test_token_ends_with_its_attempt_and_a_write_in_flight_is_fenced(team: Team) -> None:
    team.put("workflows/next", name="next", run="true")
    run = team.hold(retry={"limit": 1, "delay": "10ms"})
    first, token = team.task(), team.env()["QUORATE_TOKEN"]
    first.set_variable("mark", "first")
    child, is_new = first.start_run("next", "once")
    host, port = team.node.address.split(":")
    with socket.create_connection((host, int(port)), 60) as slow, slow.makefile("rb") as answer:
        body = b'{"value": "late"}'
        slow.sendall(
            f"PUT /v1/variables/mark HTTP/1.1\r\nHost: {host}\r\nAuthorization: Bearer {token}\r\n"
            f"Content-Length: {len(body)}\r\nExpect: 100-continue\r\n\r\n".encode()
        )
        # The server asks for the body only after it has accepted the token.
        assert answer.readline() + answer.readline() == b"HTTP/1.1 100 Continue\r\n\r\n"
        team.end(1)
        second = team.task(2)
        slow.sendall(body)
        assert b" 401 " in answer.readline()
    assert second.variable("mark") == "first"
    assert is_new and second.start_run("next", "once") == (child, False)
    assert [it["id"] for it in second.runs("next")] == [child]
    with pytest.raises(Expired):
        first.variable("absent")
    mixed = token[:68] + team.env(2)["QUORATE_TOKEN"][68:]
    with pytest.raises(Expired, match="not signed"):
        team.task(2, QUORATE_TOKEN=mixed).variable("mark")
    team.end(attempt=2)
    team.client.wait(run)
    with pytest.raises(Expired):
        second.variable("mark")
    log = str(list(team.client.logs(run)))
    assert "token ***" in log and "qra_" not in log


def test_settings_respect_limits_and_shares_and_are_audited(team: Team) -> None:
    other = Team(team.node, team.folder)
    other.put("variables/private", value="theirs")
    other.put("variables/common", value={"a": 1})
    other.put("shares/variable/common", namespaces=[team.name])
    team.put("connections/db", url="postgres://etl@db/dw", password="old one", extra='{"a": 1}')
    team.put("connections/db", url="postgres://etl@db/dw", password="p@ss/#1")
    with pytest.raises(ApiError, match="--extra-file"):
        team.put("connections/db", url="postgres://etl@moved/dw", password="p@ss/#1")
    team.put("secrets/SECRET_VAR_pay", value="salary", workflows=["payroll"])
    team.put("connections/limited", url="redis://cache", workflows=["payroll"])
    team.put("connections/indirect", url="redis://cache", secret="SECRET_VAR_pay")
    run, task = team.hold(), team.task()
    assert (task.variable("common"), task.variable("private")) == ('{"a": 1}', None)
    for _ in range(2):
        found = task.connection("db") or {}
        assert (found["password"], found["extra"]) == ("p@ss/#1", '{"a": 1}')
    assert task.connection("absent") is None
    refused: list[Any] = [
        (task.connection, "limited"),
        (task.connection, "indirect"),
        (task.variable, "pay"),
        (task.set_variable, "pay", "more"),
        (task.delete_variable, "pay"),
    ]
    for call, *args in refused:
        with pytest.raises(ApiError, match="limited to other workflows"):
            call(*args)
    task.set_variable("My.API-token", "x")
    assert task.variable("My.API-token") == "x" and team.get("variables")["items"] == []
    assert task.variable_keys() == ["My.API-token", "common", "pay"]
    task.delete_variable("My.API-token")
    assert task.variable("My.API-token") is None
    own = [it["verb"] for it in team.get("audit")["items"] if it["who"] == f"task:{run}/hold/1"]
    assert own[::-1] == ["read", "set", "read", "delete"]
    with pytest.raises(ApiError, match="only a task"):
        team.get("connections/db?reveal=true")


def test_token_gives_no_other_rights(team: Team) -> None:
    other = Team(team.node, team.folder)
    theirs = other.run("theirs", {"id": "a", "run": "true"})
    sends = {"id": "a", "api_access": True, "env": {"URL": "${{ params.to }}"}, "run": "true"}
    team.put("workflows/sends", name="sends", params={"to": "home"}, tasks=[sends])
    run = team.hold()
    client = Client(team.node.address, token=team.env()["QUORATE_TOKEN"])
    assert team.task().run(theirs) is None
    for method, path, body in [
        ("GET", f"variables/{other.name}::x", None),
        ("GET", "connections/default::x?reveal=true", None),
        ("GET", "tokens", None),
        ("PUT", f"variables/x?namespace={other.name}", {"value": 1}),
        ("PUT", "secrets/PLAIN", {"value": "12345"}),
        ("PUT", "secrets/SECRET_VAR_x", {"value": "12345", "workflows": []}),
        ("PUT", "workflows/new", {"run": "true"}),
        ("POST", f"runs/{run}/cancel", {}),
        ("POST", f"workflows/{other.name}::theirs/runs", {}),
        ("POST", "workflows/sends/runs", {"params": {"to": "elsewhere"}}),
    ]:
        with pytest.raises(ApiError) as refused:
            client.request(method, f"/v1/{path}", body)
        assert refused.value.status == 403, path
    limited = {"name": "narrow", "role": "author", "workflows": ["own"]}
    token = team.client.request("POST", "/v1/tokens", limited)["token"]
    with pytest.raises(ApiError, match="api_access"):
        author = Client(team.node.address, token=token, namespace=team.name)
        author.request("PUT", "/v1/workflows/own", {"run": "true", "api_access": True})
    call = team.run("caller", {"id": "a", "workflow": "sends", "env": {"BASH_ENV": "x"}})
    assert team.client.wait(call, check=False).state == "failed"
    assert "api_access" in team.get(f"runs/{call}/tasks/a")["note"]


def test_artifacts_of_items_failures_and_reused_results(team: Team) -> None:
    write = "mkdir out; touch out/empty; echo $QUORATE_TASK $QUORATE_RUN_ID > out/a"
    once = f"; test ${{{{ index }}}} = 0 || ! mkdir {team.folder}/failed"
    first = team.hold(
        {"id": "one", "run": write, "artifacts": "out"},
        {"id": "never", "run": write, "artifacts": "out", "when": "false"},
        {"id": "loop", "needs": "one", "for_each": [0, 1], "run": write + once, "artifacts": "out"},
        needs="loop",
        for_each=[None],
    )
    assert team.client.wait(first, check=False).state == "failed"
    run = team.client.request("POST", f"/v1/runs/{first}/retry", {})["id"]
    task = team.task()
    assert task.own_run()["id"] == run
    assert task.artifact(run, "one", "out/a") == f"one {first}\n".encode()
    assert task.artifact(run, "one", "out/empty") == b""
    old, new = ([task.artifact(of, "loop", "out/a", at) for at in (0, 1)] for of in (first, run))
    assert all(old + new) and old[0] == new[0] and old[1] != new[1]
    assert [it["state"] for it in task.items(first, "loop")] == ["succeeded", "failed"]
    assert task.artifact(run, "one", "out/b") is None
    assert task.artifact(run, "never", "out/a") is None
    assert task.artifact(run, "loop", "out/a", 2) is None
    team.client.request("DELETE", f"/v1/runs/{first}")
    with pytest.raises(Lost, match="no longer in the history"):
        task.artifact(run, "one", "out/a")


def test_cli_in_a_task_uses_the_token(team: Team) -> None:
    team.put("workflows/next", name="next", run="true")
    script = f"""PATH={shlex.quote(str(BINARY.parent))}:$PATH
        quorate variable set a one
        quorate variable set b "$(quorate variable get a) two"
        quorate submit next --idempotency-key "$QUORATE_IDEMPOTENCY_KEY"
    """
    run = team.run("cli", {"id": "a", "api_access": True, "run": script})
    assert team.client.wait(run, check=False).state == "succeeded", list(team.client.logs(run))
    assert team.get("variables/b")["value"] == "one two"
    assert len(team.get("workflows/next/runs")["items"]) == 1


def test_access_survives_a_lagging_follower_and_a_leader_kill(tmp_path: Path) -> None:
    with ExitStack() as stack:
        flags, nodes = secure_flags(tmp_path), list[Node]()
        for name in "abc":
            join = [f"--join={it.address}" for it in nodes[:1]]
            nodes.append(
                stack.enter_context(
                    started(tmp_path / name, "server", "--no-worker", *flags, *join)
                )
            )
        servers = "--server=" + ",".join(it.address for it in nodes)
        stack.enter_context(
            started(tmp_path / "w", "worker", servers, flags[-1], "--trust-namespace=*")
        )
        admin = Client(nodes[0].address, token=f"@{nodes[0].data}/admin.token")

        def voters() -> dict[str, bool]:
            members = admin.request("GET", "/v1/cluster")["members"]
            return {it["address"]: it["leader"] for it in members if it["voter"]}

        until(lambda: sorted(voters().values()) == [False, False, True])
        lagging, third, leader = sorted(nodes, key=lambda it: voters()[it.address])
        team = Team(third, tmp_path)
        stack.callback(team.end)
        until(lambda: team.get("workers")["items"])
        lagging.freeze()
        team.put("variables/mark", value="new")
        run = team.hold(disconnect_grace="5m")
        address = f"https://{lagging.address}"
        with pytest.raises(Unavailable):
            team.task(timeout=0.2, QUORATE_ADDR=address).variable("absent")
        with ThreadPoolExecutor() as pool:
            read = pool.submit(team.task(QUORATE_ADDR=address).variable, "mark")
            lagging.process.send_signal(signal.SIGCONT)
            assert read.result() == "new"
        leader.process.kill()
        team.task().set_variable("mark", "after")
        assert team.get("variables/mark")["value"] == "after"
        team.end()
        team.client.wait(run)


def test_local_run_serves_declared_settings_and_saved_artifacts(tmp_path: Path) -> None:
    script = f"""import sys
sys.path.insert(0, {str(Path(__file__).parents[1])!r})
from quorate._airflow.cluster import Cluster
c = Cluster()
run = c.own_run()["id"]
print(c.variable("region"), c.connection("db")["password"][::-1], c.artifact(run, "make", "a", 1), len(c.items(run, "make")))
"""
    make = {"id": "make", "for_each": [5, 6], "run": "printf ${{ item }} > a", "artifacts": "a"}
    read = {"id": "read", "needs": "make", "api_access": True, "shell": "python", "run": script}
    (tmp_path / "w.quorate.yaml").write_text(json.dumps({"tasks": [make, read]}))
    project = "variables: {region: north}\nconnections: {db: {url: 'redis://db', secret: PW}}"
    (tmp_path / "quorate.project.yaml").write_text(project)
    env = {"PATH": os.defpath, "HOME": str(tmp_path), "PW": "drowssap"}
    for flags in ([], ["--from=read"]):
        command = [str(BINARY), "run", "w.quorate.yaml", *flags]
        done = subprocess.run(
            command, cwd=tmp_path, env=env, capture_output=True, text=True, check=False
        )
        assert "north password b'6' 2" in done.stdout, done.stdout + done.stderr
