import json
import os
import signal
import sys
import time
import urllib.parse
import urllib.request

address, task, online, *names = sys.argv[1:]


def ask(route: str, body: "dict | None" = None) -> dict:
    content = None if body is None else json.dumps(body).encode()
    headers = {"Content-Type": "application/json"}
    request = urllib.request.Request(f"{address}/openapi/{route}", content, headers)
    answer = json.load(urllib.request.urlopen(request))
    if not answer.get("success"):
        sys.exit(f"Dinky refused {route}: {answer.get('msg')}")
    return answer.get("data") or {}


def cancel(*_: object) -> None:
    ask("savepointTask", {"taskId": task, "type": "cancel"})
    sys.exit("the job was cancelled")


signal.signal(signal.SIGTERM, cancel)
variables = {name: os.environ[f"DINKY_{at}"] for at, name in enumerate(names)}
submitted = ask("submitTask", {"id": task, "isOnline": online == "true", "variables": variables})
job = submitted.get("jobInstanceId")
while job is not None:
    found = ask("getJobInstance?" + urllib.parse.urlencode({"id": job}))
    if found["status"] == "FINISHED":
        break
    if found["status"] in ("FAILED", "CANCELED", "UNKNOWN"):
        sys.exit(f"the job is {found['status']}: {found.get('error')}")
    time.sleep(3)
