"""Builds the image from this machine's files, and checks one unprivileged container."""

import re
import shutil
from pathlib import Path

from harness import DEPLOY, IMAGE, USER, Client, Site, expect, inspect, log_of, run, until

BASE = "localhost/quorate-base:check"
PROGRAMS = ["bash", "sh", "cat", "chown", "env", "grep", "id", "mkdir", "sleep", "touch"]
PROGRAMS += ["getent", "uname"]
# The base has this machine's Python, in place of the package.
PYTHON = Path("/usr/bin/python3")
RESTRICTED = ["--read-only", "--cap-drop=ALL", "--security-opt=no-new-privileges"]
ADDRESS = "localhost:8780"


def build(site: Site) -> None:
    base = site.root / "base"
    for folder in ["usr/bin", "etc", "tmp"]:
        (base / folder).mkdir(parents=True)
    (base / "tmp").chmod(0o1777)
    (base / "bin").symlink_to("usr/bin")
    (base / "etc/passwd").write_text("root:x:0:0::/:/bin/sh\n")
    (base / "etc/group").write_text("root:x:0:\n")
    programs = [PYTHON, *(Path(shutil.which(name) or name) for name in PROGRAMS)]
    for program in programs:
        shutil.copy(program, base / "usr/bin")
    modules = Path("/usr/lib", PYTHON.resolve().name)
    shutil.copytree(modules, base / modules.relative_to("/"), ignore_dangling_symlinks=True)
    programs += modules.glob("lib-dynload/*.so")
    for library in set(re.findall(r"\s(/\S+) \(0x", run("ldd", site.binary, *programs))):
        copy = base / library.lstrip("/")
        copy.parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(library, copy)
    run("tar", "-C", base, "-cf", site.root / "base.tar", ".")
    run("podman", "import", "--change=ENV PATH=/usr/bin", site.root / "base.tar", BASE)
    (site.root / "base.tar").unlink()
    options = ["--pull-never", "--network=host", "--target=prebuilt", f"--tag={IMAGE}"]
    options += [f"--build-arg=BASE_IMAGE={BASE}", "--build-arg=PACKAGES="]
    run("podman", "build", *options, "--file", DEPLOY / "Dockerfile", site.binary.parent)
    expect("the image builds and runs", "quorate" in run("podman", "run", "--rm", IMAGE, "version"))


def check(site: Site) -> None:
    options = ["--name=single", "--network=host", "--volume=single:/var/lib/quorate"]
    options += [f"--env=QUORATE_ADVERTISE={ADDRESS}", "--env=QUORATE_DRAIN_TIMEOUT=20s"]
    run("podman", "run", "--detach", *RESTRICTED, *options, IMAGE)
    token = until("a token is printed", lambda: re.search(r"_TOKEN=(\S+)\n", log_of("single")))[1]
    ca_pem = run("podman", "exec", "single", "cat", "/var/lib/quorate/data/ca.pem")
    client = Client(site, f"https://{ADDRESS}", token, ca_pem)

    script = """id -u; grep -E '^(CapEff|NoNewPrivs|Seccomp):' /proc/self/status
        touch ~/file; cat /var/lib/quorate/data/cluster.key 2>/dev/null || echo hidden"""
    wanted = [str(USER), "CapEff:\t0000000000000000", "NoNewPrivs:\t1", "Seccomp:\t2", "hidden"]
    result = client.result(client.submit(script))
    expect("a task runs without privileges and cannot read the key", result, (True, wanted))
    client.print_modes()
    limited = client.submit("true", limits={"memory": "64Mi"})
    expect("a task whose limits cannot be enforced fails", client.result(limited)[0], False)

    # Longer than the lease, so the task survives only if the draining node renews it.
    run_id = client.start("until [ -e /tmp/stopping ]; do sleep 0.1; done; sleep 12; echo finished")
    run("podman", "exec", "single", "touch", "/tmp/stopping")
    restart(client)
    expect("a stop waits for the task", client.result(run_id), (True, ["started", "finished"]))

    run_id = client.start("trap 'echo terminated; exit 1' TERM; sleep 600 & wait")
    restart(client)
    succeeded, lines = client.result(run_id)
    expect("a task gets SIGTERM after the timeout", not succeeded and "terminated" in lines)

    run_id = client.start("sleep 600", on_master_loss="continue")
    run("podman", "kill", "single")
    run("podman", "wait", "single")
    start(client)
    expect("a killed container loses its task", client.result(run_id)[0], False)


def restart(client: Client) -> None:
    run("podman", "stop", "--time=120", "single")
    expect("the container exits with 0", inspect("single")["State"]["ExitCode"], 0)
    start(client)


def start(client: Client) -> None:
    run("podman", "start", "single")
    until("the worker is live", client.live_workers)
