"""The client's exceptions. Each keeps its arguments in `args`, so that it can be pickled."""

from __future__ import annotations

from ._results import Backfill, Json, Run


class ClientError(Exception):
    """The base class. It is raised itself for wrong settings and untrusted certificates."""


class ApiError(ClientError):
    """The cluster refused a request. `code`, such as `no-such-workflow`, is stable."""

    def __init__(self, problem: Json) -> None:
        super().__init__(problem)
        self.problem = problem
        self.status: int = problem["status"]
        self.code: str = problem["code"]

    def __str__(self) -> str:
        lines = [self.problem["detail"]]
        for issue in self.problem.get("errors", []):
            place = f"line {issue['line']}: " if "line" in issue else ""
            parts = (place + issue["message"], issue.get("help", ""))
            lines += [f"  {part}" for part in parts if part not in lines[0]]
        return "\n".join(lines)


class Unavailable(ClientError):
    """No server completed a request in time. A write may have taken effect nevertheless."""

    def __init__(self, reason: str, idempotency_key: str | None, code: str | None) -> None:
        super().__init__(reason, idempotency_key, code)
        self.reason = reason
        self.idempotency_key = idempotency_key
        self.code = code

    def __str__(self) -> str:
        if self.idempotency_key is None:
            return self.reason
        return f"{self.reason}; to repeat it safely, pass idempotency_key={self.idempotency_key!r}"


class ApplyError(ClientError):
    """`quorate apply` failed."""

    def __init__(self, output: str, exit_code: int) -> None:
        super().__init__(output, exit_code)
        self.output = output
        self.exit_code = exit_code

    def __str__(self) -> str:
        return self.output or f"`quorate apply` exited with {self.exit_code}"


class RunFailed(ClientError):
    """The awaited run failed, timed out or was cancelled."""

    def __init__(self, run: Run) -> None:
        super().__init__(run)
        self.run = run

    def __str__(self) -> str:
        run = self.run
        reason = f": {run.raw['reason']}" if run.raw.get("reason") else ""
        return f"run {run.id} of {run.workflow} ended as {run.state}{reason}"


class RepairFailed(ClientError):
    """A part of the awaited repair failed or was cancelled."""

    def __init__(self, backfills: list[Backfill]) -> None:
        super().__init__(backfills)
        self.backfills = backfills

    def __str__(self) -> str:
        return "; ".join(
            f"backfill {part.id} of {part.raw['schedule']} ended as {part.state}"
            for part in self.backfills
            if part.state != "succeeded"
        )
