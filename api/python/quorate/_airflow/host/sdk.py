"""The parts of the user's Airflow that the host uses, under names that hold for every release."""

from __future__ import annotations

from functools import cache
from importlib import import_module
from importlib.util import find_spec
from typing import Any

client: Any = import_module("airflow.sdk.api.client")
comms: Any = import_module("airflow.sdk.execution_time.comms")
conf: Any = import_module("airflow.configuration").conf
httpx: Any = getattr(client, "httpx2", None) or client.httpx
models: Any = import_module("airflow.sdk.api.datamodels._generated")
pydantic: Any = import_module("pydantic")
structlog: Any = import_module("structlog")
supervisor: Any = import_module("airflow.sdk.execution_time.supervisor")
task_runner: Any = import_module("airflow.sdk.execution_time.task_runner")

_MASKER = "_shared" if find_spec("airflow.sdk._shared") else "execution_time"
redact: Any = import_module(f"airflow.sdk.{_MASKER}.secrets_masker").redact


def exception(name: str) -> Any:
    moved = getattr(import_module("airflow.sdk.exceptions"), name, None)
    return moved or getattr(import_module("airflow.exceptions"), name)


def deferral_codec() -> Any:
    """Return the `serialize` and `deserialize` of the arguments of a deferred task."""
    if find_spec("airflow.sdk.serde"):
        return import_module("airflow.sdk.serde")
    return import_module("airflow.serialization.serialized_objects").BaseSerialization


def fill_caches() -> None:
    comms.TypeAdapter = cache(comms.TypeAdapter)
    comms.TypeAdapter(comms.ToTask)
    if hasattr(task_runner, "TypeAdapter"):
        task_runner.TypeAdapter = comms.TypeAdapter
        comms.TypeAdapter(pydantic.JsonValue)
    # Looking up a decorator reads the metadata of every installed provider.
    hasattr(import_module("airflow.sdk").task, "python")
    deferral_codec()
    # The first request compiles patterns and imports modules. This one does not leave the process.
    transport = httpx.MockTransport(lambda _: httpx.Response(200))
    with httpx.Client(transport=transport, trust_env=False) as http:
        http.put("http://quorate.invalid/", json={})
