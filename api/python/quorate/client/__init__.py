"""A client for a Quorate cluster, with failover and idempotency keys.

client = Client()  # finds the cluster as the `quorate` command does
run = client.wait(client.submit("sales", {"title": "Weekly"}))
"""

from ._client import Client
from ._errors import ApiError, ApplyError, ClientError, RepairFailed, RunFailed, Unavailable
from ._results import Applied, Backfill, Date, LogLine, RepairPlan, Run

__all__ = [
    "ApiError",
    "Applied",
    "ApplyError",
    "Backfill",
    "Client",
    "ClientError",
    "Date",
    "LogLine",
    "RepairFailed",
    "RepairPlan",
    "Run",
    "RunFailed",
    "Unavailable",
]
