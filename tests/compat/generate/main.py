"""Writes the fixtures of a release. Run it with `scripts/compat-fixtures`."""

import shutil
import sys
from pathlib import Path

from interfaces import write_interfaces
from library import write_library
from python_api import write_python_api
from released import BINARY, WORK, find_release
from stored import write_cluster, write_examples

PARTS = {
    "examples": write_examples,
    "interfaces": write_interfaces,
    "library": write_library,
    "python": write_python_api,
    "stored": write_cluster,
}


def main() -> None:
    binary, version, folder, *parts = sys.argv[1:]
    if unknown := set(parts) - set(PARTS):
        sys.exit(f"unknown part {unknown.pop()}; use {', '.join(PARTS)}")
    out = Path(folder).resolve()
    for path in (out, WORK):
        if path.exists():
            sys.exit(f"{path} already exists")
    out.mkdir()
    WORK.mkdir()
    shutil.copy(binary, BINARY)
    release = find_release(version)
    # The Python package came with format 3.
    for part in parts or [it for it in PARTS if it != "python" or release.format >= 3]:
        PARTS[part](release, out)
    shutil.rmtree(WORK)


if __name__ == "__main__":
    main()
