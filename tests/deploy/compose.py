"""Starts deploy/compose with docker-compose, which talks to podman's Docker-compatible API."""

import os
import shutil

from harness import DEPLOY, IMAGE, Client, Site, attempt, expect, run, until

NODES = ["quorate-1", "quorate-2", "quorate-3"]


def check(site: Site) -> None:
    folder, socket = site.root / "compose", "/run/podman.sock"
    shutil.copytree(DEPLOY / "compose", folder, ignore=shutil.ignore_patterns("keys", ".env"))
    service = site.start("podman", "podman", "system", "service", "--time=0", f"unix://{socket}")
    until("podman listens", lambda: os.path.exists(socket))
    os.environ.update(DOCKER_HOST=f"unix://{socket}", QUORATE_IMAGE=IMAGE)

    def compose(*arguments: str) -> str:
        return run("docker-compose", "--project-directory", folder, *arguments)

    run(folder / "create-keys")
    compose("up", "--detach")
    ca_file = "/var/lib/quorate/data/ca.pem"
    ca_pem = until("the CA exists", lambda: compose("exec", "-T", NODES[0], "cat", ca_file))
    token = (folder / "keys/admin.token").read_text().strip()
    addresses = ",".join(f"https://localhost:{port}" for port in [8781, 8782, 8783])
    client = Client(site, addresses, token, ca_pem)

    def wait_until_healthy() -> list[int]:
        until("three workers are live", lambda: sorted(client.live_workers()) == NODES)
        health = ["quorate", "cluster", "health", "--ca-cert", ca_file]
        health += ["--token", "@/run/secrets/admin.token"]
        until("the cluster is healthy", lambda: compose("exec", "-T", NODES[0], *health))
        return client.voters()

    voters = wait_until_healthy()
    expect("three containers form one cluster from one file", len(voters), 3)
    container = compose("ps", "--quiet", NODES[1]).strip()
    health_check = attempt("podman", "healthcheck", "run", container)
    expect("the health check passes", health_check.returncode, 0)

    client.run("secret", "set", "word", stdin="swordfish")
    script = 'test "$WORD" = swordfish; cat /run/secrets/* 2>/dev/null || echo hidden'
    result = client.result(client.submit(script, env={"WORD": "${{ secrets.word }}"}))
    expect("a task gets a secret and cannot read the mounted keys", result, (True, ["hidden"]))

    # Longer than the lease, so the task survives only if the idle nodes keep the quorum.
    run_id = client.start("sleep 15; echo finished")
    compose("down")
    compose("up", "--detach")
    expect("the members survive `down` and `up`", wait_until_healthy(), voters)
    expect("`down` waits for the task", client.result(run_id), (True, ["started", "finished"]))

    compose("rm", "--stop", "--force", NODES[2])
    run("podman", "volume", "rm", "quorate_data-3")
    compose("up", "--detach")
    until("the wiped node is replaced", lambda: len(now := client.voters()) == 3 and now != voters)
    expect("a node that lost its volume rejoins", len(wait_until_healthy()), 3)
    service.terminate()
