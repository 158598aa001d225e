"""Real servers for the client's tests, and a proxy that loses a response."""

from __future__ import annotations

import os
import signal
import socket
import subprocess
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from http.client import parse_headers
from pathlib import Path

from quorate.client import Client

_DEBUG_BUILD = Path(__file__).resolve().parents[3] / "target/debug/quorate"
BINARY = Path(os.environ.get("QUORATE_TESTS_BINARY", _DEBUG_BUILD)).absolute()


def until(condition: Callable[[], object]) -> None:
    deadline = time.monotonic() + 60
    while not condition():
        assert time.monotonic() < deadline, "the condition never held"
        time.sleep(0.05)


@dataclass
class Node:
    process: subprocess.Popen[bytes]
    address: str
    data: Path
    log: Path

    def freeze(self) -> None:
        """Send SIGSTOP and wait for the stop, because the node can answer until then."""
        self.process.send_signal(signal.SIGSTOP)
        os.waitid(os.P_PID, self.process.pid, os.WSTOPPED)


@contextmanager
def started(
    data: Path, role: str, *flags: str, isolation: str = "none", slots: int = 4, address: str = ""
) -> Iterator[Node]:
    with socket.create_server(("127.0.0.1", 0)) as probe:
        address = address or f"127.0.0.1:{probe.getsockname()[1]}"
    log = data.with_suffix(".log")
    command = [
        str(BINARY),
        role,
        f"--data={data}",
        f"--isolation={isolation}",
        f"--slots={slots}",
        *flags,
    ]
    command += [f"--listen={address}"] if role == "server" else []
    env = {"PATH": os.defpath, "HOME": str(data.with_suffix(".home"))}
    Path(env["HOME"]).mkdir(parents=True, exist_ok=True)
    with log.open("wb") as out:
        process = subprocess.Popen(command, stdout=out, stderr=out, env=env)
    try:
        if role == "server":
            until(lambda: "listening on" in log.read_text() or process.poll() is not None)
        assert process.poll() is None, log.read_text()
        yield Node(process, address, data, log)
    finally:
        process.kill()
        process.wait()


@contextmanager
def three_nodes(folder: Path) -> Iterator[list[Node]]:
    """Start three voters and a separate worker. The leader comes first."""
    with ExitStack() as stack:
        nodes: list[Node] = []
        for name in "abc":
            flags = ["--no-tokens", "--no-worker", *(f"--join={it.address}" for it in nodes[:1])]
            nodes.append(stack.enter_context(started(folder / name, "server", *flags)))
        addresses = ",".join(node.address for node in nodes)
        stack.enter_context(started(folder / "worker", "worker", f"--server={nodes[0].address}"))
        until(lambda: Client(addresses).request("GET", "/v1/workers")["items"])

        def voters() -> dict[str, bool]:
            members = Client(addresses).request("GET", "/v1/cluster")["members"]
            return {member["address"]: member["leader"] for member in members if member["voter"]}

        until(lambda: sorted(voters().values()) == [False, False, True])
        yield sorted(nodes, key=lambda node: not voters()[node.address])


@contextmanager
def losing_response(node: Node, then: Callable[[], None]) -> Iterator[str]:
    """Pass one write to `node`. Once the write is committed, call `then` and hang up."""

    def relay(listener: socket.socket) -> bytes:
        host, port = node.address.split(":")
        with listener, listener.accept()[0] as client, client.makefile("rb") as stream:
            first, headers = stream.readline(), parse_headers(stream)
            head = "".join(f"{name}: {value}\r\n" for name, value in headers.items()) + "\r\n"
            with socket.create_connection((host, int(port)), 60) as server:
                server.sendall(first + head.encode() + stream.read(int(headers["Content-Length"])))
                status = server.recv(12)
            then()
            return status

    listener = socket.create_server(("127.0.0.1", 0))
    listener.settimeout(60)
    with ThreadPoolExecutor() as pool:
        status = pool.submit(relay, listener)
        yield f"127.0.0.1:{listener.getsockname()[1]}"
        assert status.result() == b"HTTP/1.1 201"
