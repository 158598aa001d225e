"""The client against real servers. Tasks write a ledger, by which the tests judge."""

from __future__ import annotations

import os
import pickle
import re
import signal
import subprocess
import sys
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from datetime import date
from pathlib import Path
from typing import Any

import pytest
from cluster import BINARY, Node, losing_response, started, three_nodes

from quorate.client import (
    ApiError,
    Applied,
    ApplyError,
    Client,
    ClientError,
    RepairFailed,
    RunFailed,
    Unavailable,
)


@pytest.fixture(autouse=True)
def own_settings(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    for name in [name for name in os.environ if name.startswith("QUORATE_")]:
        monkeypatch.delenv(name)
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path))
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
    (tmp_path / "bin").mkdir()
    (tmp_path / "bin/quorate").symlink_to(BINARY)
    monkeypatch.setenv("PATH", str(tmp_path / "bin"), prepend=os.pathsep)


@pytest.fixture(autouse=True)
def time_limit() -> Iterator[None]:
    signal.signal(signal.SIGALRM, lambda *_: pytest.fail("the test took too long"))
    signal.alarm(180)
    yield
    signal.alarm(0)


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Node]:
    """A server with TLS and tokens."""
    folder = tmp_path_factory.mktemp("client")
    subprocess.run([BINARY, "secret", "new-key", folder / "keys"], check=True)
    with started(folder / "node", "server", "--tls", f"--secret-keys={folder}/keys") as found:
        yield found


def connect(node: Node, **changes: Any) -> Client:
    settings: dict[str, Any] = {
        "token": f"@{node.data}/admin.token",
        "ca_cert": node.data / "ca.pem",
    }
    return Client(node.address, **settings | changes)


def recorder(ledger: Path) -> str:
    return "params: {n: 0, m: 0}\nrun: echo ${{ params.n }} >> " + str(ledger)


def test_leader_kill_repeats_no_run_and_no_log_line(tmp_path: Path) -> None:
    ledger, gate = tmp_path / "ledger", tmp_path / "gate"
    with three_nodes(tmp_path) as nodes, ThreadPoolExecutor(5) as pool:
        addresses = [node.address for node in nodes]
        # The client gets only the address of the leader, which is killed.
        client = Client(addresses[0], timeout=60)
        subprocess.run(["quorate", "login", "lab", addresses[0]], check=True)
        client.put_workflow("record", recorder(ledger))
        client.put_workflow("talk", f"run: seq 3; until [ -e {gate} ]; do sleep .1; done; seq 4 6")
        talk = client.submit("talk")
        waiting, lines = pool.submit(client.wait, talk, timeout=120), client.logs(talk, follow=True)
        assert [next(lines).text for _ in range(3)] == ["1", "2", "3"]

        others = pool.map(lambda n: client.submit("record", {"n": n}), range(1, 30))
        with losing_response(nodes[0], then=nodes[0].process.kill) as proxy:
            lost = Client([proxy, *addresses], timeout=60).submit("record", {"n": 0})
        runs = {lost, *others}
        gate.touch()
        assert [line.text for line in lines] == ["4", "5", "6"]
        assert waiting.result().state == "succeeded"

        stored = {run["id"] for run in client.request("GET", "/v1/runs?workflow=record")["items"]}
        for run in stored:
            client.wait(run, timeout=120)
        assert sorted(map(int, ledger.read_text().split())) == list(range(30))
        assert stored == runs

        # A new client has only the members that the login has saved.
        (tmp_path / "late.yaml").write_text("run: 'true'")
        assert len(Client(context="lab").apply(tmp_path / "late.yaml")) == 1


def test_unknown_outcome_names_the_key_that_finds_the_run(node: Node, tmp_path: Path) -> None:
    client, ledger = connect(node), tmp_path / "ledger"
    client.put_workflow("once", recorder(ledger))
    with losing_response(node, then=lambda: None) as proxy, pytest.raises(Unavailable) as caught:
        Client(proxy, token=f"@{node.data}/admin.token", timeout=1).submit("once", {"n": 1, "m": 2})
    key = pickle.loads(pickle.dumps(caught.value)).idempotency_key
    client.wait(client.submit("once", {"m": 2, "n": 1}, idempotency_key=key))
    with pytest.raises(ApiError) as refused:
        client.submit("once", {"n": 2}, idempotency_key=key)
    assert refused.value.code == "idempotency-key-reused"
    assert ledger.read_text() == "1\n"


def test_frozen_server_is_passed_over(node: Node, tmp_path: Path) -> None:
    with started(tmp_path / "frozen", "server", "--no-worker") as frozen:
        frozen.freeze()
        client = Client([frozen.address, node.address], token=f"@{node.data}/admin.token")
        assert client.request("GET", "/v1/cluster")["members"][0]["address"] == node.address


def test_apply_ships_files_to_the_namespace(
    node: Node, tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    connect(node).request("POST", "/v1/namespaces", {"name": "销售"})
    client, file = connect(node, namespace="销售"), tmp_path / "日报.quorate.yaml"
    (tmp_path / "a.sh").write_text('echo "$QUORATE_NAMESPACE $PIN" > "$1"')
    file.write_text(f"files: [a.sh]\nsecrets: [PIN]\nrun: sh a.sh {tmp_path}/ledger")
    assert (
        client.apply(file, dry_run=True) == client.apply(file) == [Applied("销售::日报", 1, True)]
    )
    assert "missing secret 销售::PIN" in caplog.text
    assert not client.apply(file)[0].changed
    client.request("PUT", "/v1/secrets/PIN", {"value": "12345678"})
    client.wait(client.submit("日报"))
    connect(node).wait(connect(node).submit("销售::日报"))
    assert (tmp_path / "ledger").read_text() == "销售 12345678\n"
    with pytest.raises(ApiError, match="日报"):
        connect(node).submit("日报")
    file.write_text("tasks: [{id: a, rnu: x}]")
    with pytest.raises(ApplyError, match="rnu"):
        client.apply(file)


def test_put_workflow_needs_no_binary(node: Node, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("PATH", "")
    client, files = connect(node), {"bin/é.sh": "#!/bin/sh\necho shipped"}
    for changed in (True, False):
        assert client.put_workflow("put", "files: [bin]\nrun: bin/é.sh", files).changed == changed
    assert [line.text for line in client.logs(client.submit("put"), follow=True)] == ["shipped"]
    with pytest.raises(ApiError, match="line 2: .*rnu"):
        client.put_workflow("put", "tasks:\n- {id: a, rnu: x}")


def test_wait_raises_unless_the_run_succeeded(node: Node) -> None:
    client = connect(node)
    client.put_workflow("slow", "run: sleep 60")
    run = client.submit("slow")
    for timeout in (0, 0.2):
        with pytest.raises(TimeoutError):
            client.wait(run, timeout=timeout)
    client.cancel(run)
    with pytest.raises(RunFailed, match="cancelled"):
        client.wait(run)
    assert client.wait(run, check=False).state == client.get_run(run).state == "cancelled"


NESTED = """
tasks:
  - {id: big, run: seq 60000}
  - {id: loop, for_each: [x, y], run: 'echo ${{ item }}'}
  - {id: call, workflow: inner}
  - id: flaky
    needs: [big, loop, call]
    retry: {limit: 1, delay: 10ms}
    run: until [ -e GATE ]; do sleep .1; done; printf no >&2; false
"""


def test_logs_cover_loops_calls_retries_and_reruns(node: Node, tmp_path: Path) -> None:
    client, gate = connect(node), tmp_path / "gate"
    client.put_workflow("inner", "tasks: [{id: a, run: echo inside}]")
    client.put_workflow("nested", NESTED.replace("GATE", str(gate)))
    run = client.submit("nested")
    following = client.logs(run, follow=True)
    first = next(following)
    gate.touch()
    lines = [first, *following]
    assert [int(line.text) for line in lines if line.task == "big"] == list(range(1, 60001))
    rest = sorted(str(line) for line in lines if line.task != "big")
    assert rest == ["call/a | inside", "flaky | no", "flaky | no", "loop.0 | x", "loop.1 | y"]
    assert [(line.attempt, line.stream) for line in client.logs(run, "flaky")] == [(2, "stderr")]
    assert [line.text for line in client.logs(run, "loop.1")] == ["y"]
    rerun = client.request("POST", f"/v1/runs/{run}/retry", {})["id"]
    assert [line.text for line in client.logs(rerun, "loop", follow=True)] == ["x", "y"]


def test_followed_log_continues_after_a_lost_worker(tmp_path: Path) -> None:
    with started(tmp_path / "node", "server", "--no-tokens", "--no-worker", "--lease=3s") as node:
        client, server, gate = Client(node.address), f"--server={node.address}", tmp_path / "gate"
        client.put_workflow("lost", f"on_lost: retry\nrun: cat {gate} || sleep 60")
        lines = client.logs(client.submit("lost"), follow=True)
        with started(tmp_path / "a", "worker", server, "--name=a"):
            next(lines)
        gate.write_text("again")
        with started(tmp_path / "b", "worker", server, "--name=b"):
            assert [line.text for line in lines][-1] == "again"


def test_repair_fills_only_the_failed_and_missing_dates(node: Node, tmp_path: Path) -> None:
    client, ledger = connect(node), tmp_path / "ledger"
    head = "timezone: Asia/Shanghai\nschedule: {cron: 0 0 * * *, end: 2025-12-31}\n"
    script = "echo ${{ ds }} >> " + str(ledger)
    days = [date(2025, 3, day) for day in (1, 2, 3)]
    client.put_workflow("daily", head + "run: test ${{ ds }} != 2025-03-02 && " + script)
    client.wait(client.submit("daily", logical_time=days[0]))
    with pytest.raises(RepairFailed):
        client.wait_repair(client.repair("daily", days[0], days[1]))
    found = {it.logical_time.date(): it.state for it in client.dates("daily", days[0], days[2])}
    assert found == dict(zip(days, ["succeeded", "failed", "missing"]))
    assert len(client.dates("daily", "2021-01-01", "2023-12-31", state=["missing"])) == 3 * 365

    outdated = client.plan_repair("daily", days[0], days[2])
    client.put_workflow("daily", f"{head}run: {script}")
    with pytest.raises(ApiError, match="plan has changed"):
        client.repair("daily", days[0], days[2], digest=outdated.digest)
    repair = client.repair("daily", days[0], days[2], idempotency_key="march")
    assert [part.succeeded for part in client.wait_repair(repair)] == [2]
    assert client.repair("daily", days[0], days[2], idempotency_key="march") == repair
    assert client.repair("daily", days[0], days[2]) is None
    assert ledger.read_text().split() == list(map(str, days))


def test_repair_repeats_a_success_only_with_consent(node: Node, tmp_path: Path) -> None:
    client, ledger, day = connect(node), tmp_path / "ledger", "2025-03-01"
    report = f"{{id: report, needs: a, trigger_rule: all_done, run: echo x >> {ledger}}}"
    client.put_workflow("mail", f"tasks: [{{id: a, run: 'false'}}, {report}]")
    client.wait(client.submit("mail", logical_time=day), check=False)
    with pytest.raises(ApiError, match="repeat_successes"):
        client.repair("mail", day, day)
    client.wait_repair(client.repair("mail", day, day, keep_results=True), check=False)
    assert ledger.read_text().split() == ["x"]
    client.wait_repair(client.repair("mail", day, day, repeat_successes=True), check=False)
    assert ledger.read_text().split() == ["x", "x"]


def test_repair_does_not_hide_a_blocked_date(node: Node) -> None:
    client = connect(node)
    client.put_workflow("child", "run: 'false'")
    client.put_workflow("parent", "tasks: [{id: a, workflow: child}]")
    client.wait(client.submit("parent", logical_time="2025-03-01"), check=False)
    with pytest.raises(ClientError, match="repair that workflow"):
        client.repair("child", "2025-03-01", "2025-03-01")


def test_saved_context_gives_its_token_only_to_its_addresses(node: Node) -> None:
    login = [str(BINARY), "login", "prod", node.address, f"--ca-cert={node.data}/ca.pem"]
    subprocess.run(login, input=(node.data / "admin.token").read_bytes(), check=True)
    assert Client(context="prod").request("GET", "/v1/cluster")["members"]
    with pytest.raises(ApiError) as refused:
        connect(node, token=None).request("GET", "/v1/cluster")
    assert refused.value.status == 401
    with pytest.raises(ClientError, match="pass the cluster's CA"):
        Client(f"https://{node.address}").request("GET", "/v1/cluster")


@pytest.mark.skipif(sys.version_info < (3, 10), reason="needs the certificate chain")
def test_only_the_pinned_ca_is_trusted(node: Node) -> None:
    right, wrong = re.findall("sha256:[0-9a-f]{64}", node.log.read_text())[0], "sha256:" + "0" * 64
    client = connect(node, ca_cert=None, ca_fingerprint=f"{wrong},{right}")
    assert client.request("GET", "/v1/cluster")["members"]
    with pytest.raises(ClientError, match="pass the cluster's CA"):
        connect(node, ca_cert=None, ca_fingerprint=wrong).request("GET", "/v1/cluster")


@pytest.mark.parametrize(
    ("settings", "message"),
    [
        ({"address": []}, "at least one"),
        ({"address": ""}, "invalid address"),
        ({"address": "a:port"}, "invalid address"),
        ({"address": "a/v1/"}, "invalid address"),
        ({"address": "ann:hunter2@a"}, "credentials"),
        ({"address": "https://a,http://b"}, "cannot mix"),
        ({"address": "http://a", "ca_cert": "ca.pem"}, "not encrypted"),
        ({"address": "a", "ca_cert": os.devnull}, "no valid PEM"),
        ({"address": "a", "ca_fingerprint": ","}, "64 hexadecimal"),
        ({"address": "a", "token": "hunter2\nX: y"}, "invalid characters"),
        ({"address": "a", "timeout": 0}, "positive"),
        ({"context": "prdo"}, "not found"),
    ],
)
def test_wrong_setting_is_refused_before_any_request(settings: Any, message: str) -> None:
    with pytest.raises(ClientError, match=message) as caught:
        Client(**settings)
    assert "hunter2" not in str(caught.value)
