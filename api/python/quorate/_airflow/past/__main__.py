"""Answers one request of `airflow import --results` or `migrate` from stdin, in the file `argv[2]`."""

from __future__ import annotations

import json
import signal
import sys
from dataclasses import asdict
from pathlib import Path

from . import move, variables
from .convert import Past
from .site import Failed, Site


def main() -> None:
    signal.signal(signal.SIGINT, signal.SIG_DFL)
    request = json.load(sys.stdin.buffer)
    try:
        if "call" in request:
            function = getattr(move, request["call"])
            result = {"Ok": function(Site(**request["session"]), *request["arguments"])}
        elif "snapshot" in request:
            result = {"Ok": variables.compare(Site(**request.pop("session")), **request)}
        elif "session" in request:
            result = {"Ok": Past(Site(**request.pop("session")), **request).read()}
        else:
            site = Site.open(request["url"], request["token"])
            dags = [it["dag_id"] for it in site.items("dags", "dags")]
            result = {"Ok": {"session": asdict(site), "dags": dags}}
    except Failed as error:
        result = {"Err": {"message": str(error), "help": error.help, "is_denied": error.is_denied}}
    Path(sys.argv[2]).write_text(json.dumps(result))


if __name__ == "__main__":
    main()
