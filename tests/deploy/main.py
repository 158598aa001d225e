"""Checks the files in deploy/. Start it with scripts/deploy-check, which creates its namespaces."""

import os
import shutil
import sys
import tempfile
from pathlib import Path

import chart
import compose
import image
import local
from harness import CheckFailed, Site, run

TOOLS = {
    "image": ["podman", "runc", "ip", "iptables"],
    "local": ["devcontainer"],
    "compose": ["docker-compose"],
    "chart": ["helm", "kubectl", "kube-apiserver", "kube-controller-manager", "etcd", "openssl"],
}
CHECKS = {
    "image": image.check,
    "local": local.check,
    "compose": compose.check,
    "chart": chart.check,
}


def main() -> int:
    # Outside those namespaces, the mounts below would break the machine.
    if b"\0deploy-check\0" not in Path("/proc/1/cmdline").read_bytes():
        print("error: start this program with scripts/deploy-check", file=sys.stderr)
        return 2
    binary, parts = Path(sys.argv[1]), sys.argv[2:] or list(CHECKS)
    missing = {tool for part in ["image", *parts] for tool in TOOLS[part] if not shutil.which(tool)}
    if missing:
        print(f"error: install {', '.join(sorted(missing))}, or add to PATH", file=sys.stderr)
        return 2
    run("ip", "link", "set", "lo", "up")
    # Podman and runc keep state in these places, whatever their configuration says.
    for path in filter(os.path.isdir, ["/run", "/dev/shm", "/var/lib/containers"]):
        run("mount", "-t", "tmpfs", "tmpfs", path)
    site = Site(Path(tempfile.mkdtemp(prefix="quorate-deploy-")), binary)
    try:
        image.build(site)
        for part in parts:
            CHECKS[part](site)
            site.remove_containers()
    except CheckFailed as failure:
        print(f"FAILED: {failure}\nThe logs are in {site.logs}", file=sys.stderr)
        return 1
    finally:
        site.close()
    shutil.rmtree(site.root)
    print("all checks passed")
    return 0


if __name__ == "__main__":
    sys.exit(main())
