"""Writes the fixtures of a release. Run it with `scripts/compat-fixtures`."""

import shutil
import sys
from pathlib import Path

from interfaces import write_interfaces
from python_api import write_python_api
from released import BINARY, WORK, list_releases
from stored import write_cluster
from stored_examples import write_examples

PARTS = {
    "examples": write_examples,
    "interfaces": write_interfaces,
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
    release = list_releases()[version]
    for part in parts or PARTS:
        PARTS[part](release, out)
    shutil.rmtree(WORK)


if __name__ == "__main__":
    main()
