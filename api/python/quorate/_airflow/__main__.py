"""Turns the DAG folder `argv[1]` into workflows, and writes them as JSON to the file `argv[2]`."""

from __future__ import annotations

import json
import os
import signal
import sys
from pathlib import Path

from .parse import folder
from .parse.report import Fatal
from .parse.request import Request


def main() -> None:
    signal.signal(signal.SIGINT, signal.SIG_DFL)
    root, output = (Path(argument).resolve() for argument in sys.argv[1:])
    request = Request(root, output.parent, **json.load(sys.stdin.buffer))
    del sys.argv[1:]
    try:
        result = {"Ok": folder.parse(request)}
    except Fatal as error:
        result = {"Err": {"message": str(error), "help": error.help}}
    output.write_bytes(json.dumps(result, ensure_ascii=False).encode(errors="replace"))
    # Airflow takes long to shut down, and has nothing to save.
    os._exit(0)


if __name__ == "__main__":
    main()
