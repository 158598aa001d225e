"""Writes the examples of a release, and a backup that stores those of all releases."""

import shutil
from pathlib import Path

from released import WORK, Release, git, list_releases, pack, quorate, server

# Some examples refer to these settings.
SETTINGS = (
    "channel set ops log",
    "channel set night log",
    "pool set reports 2",
    "calendar set business-days --include MON-FRI",
)


def unpack_examples(release: Release) -> list[Path]:
    """Returns the workflow files."""
    shutil.rmtree(WORK / "examples", ignore_errors=True)
    git("archive", "--output", str(WORK / "examples.tar"), release.commit, "examples")
    shutil.unpack_archive(WORK / "examples.tar", WORK)
    shutil.rmtree(WORK / "examples/monitoring", ignore_errors=True)
    found = (WORK / "examples").rglob("*.quorate.*")
    return sorted(file.relative_to(WORK) for file in found)


def store_examples(release: Release) -> None:
    """Gives each folder a namespace, because examples in different folders share names."""
    files = unpack_examples(release)
    for folder in sorted({file.parent for file in files}):
        namespace = "-".join([f"v{release.format}", *folder.parts[1:]])
        quorate("namespace", "create", namespace)
        for line in (f"namespace set {namespace} --schedules off", *SETTINGS):
            quorate(*line.split(), "--namespace", namespace)
        own = [str(file) for file in files if file.parent == folder]
        quorate("apply", *own, "--namespace", namespace)


def write_examples(release: Release, out: Path) -> None:
    flags = "--dev --no-worker --data examples-data --listen 127.0.0.1:0 --min-free-disk 64Mi"
    with server(flags):
        for it in list_releases().values():
            if it.format <= release.format:
                store_examples(it)
        quorate("snapshot", "save", str(out / "examples.snapshot"))
    pack("examples", out)
