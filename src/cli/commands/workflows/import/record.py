"""Runs a PyDolphinScheduler script, and records its gateway calls instead of sending them.

Usage: python record.py RECORDING SCRIPT
"""

from __future__ import annotations

import importlib
import json
import os
import runpy
import sys
import time
import warnings
from collections import Counter
from collections.abc import Callable
from pathlib import Path
from types import SimpleNamespace
from typing import Any, NoReturn

# A dependency names a task by code or by name, so codes must not look like likely names.
FIRST_TASK_CODE = 10**13
DEFAULT_TENANT = "tenant_pydolphin"
TIME_FORMAT = "%Y-%m-%d %H:%M:%S"
WORKFLOW_ARGUMENTS = (
    "user project name description params schedule online warning_type warning_group timeout "
    "worker_group release_state relations tasks other execution_type"
)


class Gateway:
    """Answers as DolphinScheduler's gateway would, with names in place of codes."""

    def __init__(self, recording: Path) -> None:
        self.recording = recording
        self.started = time.strftime(TIME_FORMAT)
        self.tasks: Counter[tuple[str, str]] = Counter()
        self.tenants: dict[str, str] = {}
        self.methods: dict[str, Callable[..., object]] = {
            "getGatewayVersion": lambda: None,
            "getCodeAndVersion": self.task_code,
            "createTenant": lambda name, *_: SimpleNamespace(getId=int, getTenantCode=lambda: name),
            "createUser": self.user,
            "createOrGrantProject": lambda *_: None,
            "grantTenantToUser": self.tenants.__setitem__,
            "createOrUpdateWorkflow": self.workflow,
            "execWorkflowInstance": lambda _, project, name, *__: self.record(
                "start", name, project=project
            ),
            "getWorkflowInfo": lambda _, __, name: {"code": name, "name": name},
            "getDependentInfo": lambda project, workflow, task: {
                "projectCode": project,
                "processDefinitionCode": workflow,
                "taskDefinitionCode": task,
            },
            "getDatasource": lambda name, kind: SimpleNamespace(
                id=self.record("datasource", name), name=name, type=kind or ""
            ),
            "getEnvironmentInfo": lambda name: self.record("environment", name),
            "getResourcesFileInfo": lambda _, name: {"id": self.record("resource", name)},
            "queryResourcesFileInfo": lambda _, name: SimpleNamespace(getFullName=lambda: name),
            "createOrUpdateResource": lambda _, name, text: self.record(
                "resource", name, content=text
            ),
        }

    def __getattr__(self, name: str) -> Callable[..., object]:
        if name not in self.methods:
            sys.exit(f"the gateway call {name} cannot be recorded; remove it from the script")
        return self.methods[name]

    def record(self, call: str, name: str, **details: object) -> str:
        with self.recording.open("a", encoding="utf-8") as file:
            file.write(json.dumps({"call": call, "name": name, **details}) + "\n")
        return name

    def task_code(self, project: str, workflow: str, _task: str) -> dict[str, int]:
        self.tasks[project, workflow] += 1
        return {"code": FIRST_TASK_CODE + self.tasks[project, workflow], "version": 1}

    def user(self, name: str, *details: str) -> SimpleNamespace:
        _password, _email, _phone, tenant, *_ = details
        self.tenants.setdefault(name, "" if tenant == DEFAULT_TENANT else tenant)
        return SimpleNamespace(getId=int)

    def workflow(self, *values: object) -> int:
        names = WORKFLOW_ARGUMENTS.split()
        if len(values) != len(names) or not isinstance(values[names.index("warning_type")], str):
            sys.exit("this PyDolphinScheduler is not supported; install version 4.1")
        given: dict[str, Any] = {name: values[at] for at, name in enumerate(names)}
        schedule = json.loads(given["schedule"] or "{}")
        # The library's default start is the current time, which would differ in every import.
        if self.started <= schedule.get("startTime", "") <= time.strftime(TIME_FORMAT):
            del schedule["startTime"]
        export = {
            "processDefinition": {
                "name": given["name"],
                "projectName": given["project"],
                "description": given["description"],
                "globalParams": given["params"],
                "timeout": given["timeout"],
                "releaseState": given["release_state"],
                "executionType": given["execution_type"],
                "tenantCode": self.tenants.get(given["user"]),
            },
            "processTaskRelationList": json.loads(given["relations"]),
            "taskDefinitionList": json.loads(given["tasks"]),
            "schedule": {
                **schedule,
                "releaseState": "ONLINE" if given["online"] else "OFFLINE",
                "warningType": given["warning_type"],
                "warningGroupId": given["warning_group"],
                "workerGroup": given["worker_group"],
            },
        }
        self.record("workflow", given["name"], project=given["project"], export=export)
        return 1


def refuse_connection(*_: object, **__: object) -> NoReturn:
    sys.exit("the script opens a py4j connection of its own, which an import does not allow")


def main() -> None:
    _, recording, script = sys.argv
    try:
        py4j: Any = importlib.import_module("py4j.java_gateway")
        threaded: Any = importlib.import_module("py4j.clientserver")
    except ImportError:
        sys.exit(f"{sys.executable} lacks the library; run `pip install apache-dolphinscheduler`")
    # The library connects while it is imported, so py4j is replaced first.
    gateway = SimpleNamespace(entry_point=Gateway(Path(recording)))
    py4j.JavaGateway = lambda *_, **__: gateway
    py4j.GatewayConnection.start = refuse_connection
    threaded.ClientServerConnection.connect_to_java_server = refuse_connection
    # Child processes have the real py4j, and get a port that cannot exist.
    os.environ.update(
        PYDS_JAVA_GATEWAY_ADDRESS="127.0.0.1",
        PYDS_JAVA_GATEWAY_PORT="65536",
        PYDS_JAVA_GATEWAY_AUTH_TOKEN=os.urandom(8).hex(),
    )
    warnings.simplefilter("ignore")
    sys.argv = [script]
    sys.path.insert(0, str(Path(script).resolve().parent))
    runpy.run_path(os.path.abspath(script), run_name="__main__")


if __name__ == "__main__":
    main()
