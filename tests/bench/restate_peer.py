"""Times flows of three and of many calls on three nodes of Restate, and prints the result as JSON.

Arguments: the server's program, a scratch folder, and the numbers of runs and of calls.
"""

import asyncio
import json
import multiprocessing
import os
import socket
import statistics
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from importlib import import_module
from typing import Any
from urllib.request import Request, urlopen

CLIENTS = 16


def free_address() -> str:
    with socket.create_server(("127.0.0.1", 0)) as probe:
        return f"127.0.0.1:{probe.getsockname()[1]}"


def serve(address: str) -> None:
    restate = import_module("restate")
    service = restate.Service("bench")

    @service.handler()
    async def chain(context: Any, length: int) -> int:
        async def advance(value: int) -> int:
            return value + 1

        value = 0
        for _ in range(length):
            value = await context.run_typed("advance", advance, value=value)
        return value

    config = import_module("hypercorn.config").Config()
    config.bind, config.loglevel = [address], "ERROR"
    asyncio.run(
        import_module("hypercorn.asyncio").serve(restate.app([service]), config)
    )


def post(url: str, body: Any) -> Any:
    request = Request(
        url, json.dumps(body).encode(), {"content-type": "application/json"}
    )
    with urlopen(request, timeout=120) as response:
        return json.load(response)


def patiently(url: str, body: Any) -> None:
    deadline = time.monotonic() + 120
    while True:
        try:
            post(url, body)
            return
        except OSError:
            if time.monotonic() > deadline:
                raise
            time.sleep(0.5)


def start_cluster(stack: ExitStack, program: str, folder: str) -> tuple[str, str]:
    """Return the first node's addresses for administration and for requests."""
    nodes = [(free_address(), free_address(), free_address()) for _ in range(3)]
    for number, (peer, admin, ingress) in enumerate(nodes):
        settings = {
            "NODE_NAME": f"node-{number}",
            "BASE_DIR": f"{folder}/restate",
            "DISABLE_TELEMETRY": "true",
            "LISTEN_MODE": "tcp",
            "AUTO_PROVISION": json.dumps(number == 0),
            "DEFAULT_REPLICATION": "2",
            "BIND_ADDRESS": peer,
            "ADVERTISED_ADDRESS": f"http://{peer}",
            "ADMIN__BIND_ADDRESS": admin,
            "INGRESS__BIND_ADDRESS": ingress,
            "METADATA_CLIENT__ADDRESSES": json.dumps(
                [f"http://{it[0]}" for it in nodes]
            ),
        }
        env = os.environ | {f"RESTATE_{key}": value for key, value in settings.items()}
        with open(f"{folder}/restate-{number}.log", "wb") as log:
            node = stack.enter_context(subprocess.Popen([program], env=env, stdout=log, stderr=log))
        stack.callback(node.kill)
    return nodes[0][1:]


def main(program: str, folder: str, runs: int, calls: int) -> None:
    with ExitStack() as stack:
        service = multiprocessing.Process(
            target=serve, args=[address := free_address()]
        )
        service.start()
        stack.callback(service.kill)
        admin, ingress = start_cluster(stack, program, folder)
        url = f"http://{ingress}/bench/chain"
        patiently(f"http://{admin}/deployments", {"uri": f"http://{address}"})
        # Each partition must have its leader.
        for _ in range(runs):
            patiently(url, 3)

        def run(length: int) -> float:
            begun = time.perf_counter()
            assert post(url, length) == length
            return time.perf_counter() - begun

        short = statistics.median(run(3) for _ in range(runs))
        begun = time.perf_counter()
        with ThreadPoolExecutor(CLIENTS) as clients:
            rate = len(list(clients.map(run, [3] * 4 * runs))) / (
                time.perf_counter() - begun
            )
        print(json.dumps([1000 * short, rate, run(calls)]))


if __name__ == "__main__":
    main(sys.argv[1], sys.argv[2], int(sys.argv[3]), int(sys.argv[4]))
