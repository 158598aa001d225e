"""Prints dbt's results as steps, and writes `names`, `failed` and `left` for the shell script."""

from __future__ import annotations

import json
import os
import sys
from pathlib import Path
from typing import Any

OUTCOMES = {
    **dict.fromkeys(["success", "pass", "no-op", "reused"], "succeeded"),
    "warn": "warning",
    "skipped": "skipped",
}


def outcome(node: dict[str, Any]) -> str:
    return OUTCOMES.get(node["status"], "failed")


def step(node: dict[str, Any]) -> str:
    name, seconds = "_".join(node["unique_id"].split()), node.get("execution_time") or 0
    # Only whole lines, so that a secret is still masked.
    message = " ".join(line.strip() for line in str(node.get("message") or "").splitlines()[:3])
    return f"::step {outcome(node)} {seconds:.3f} {name} {message}\n"


def unfinished(found: dict[str, Any], code: str) -> str:
    """Returns the results for `dbt retry`, or nothing if it would leave work undone."""
    rest: list[dict[str, Any]] = [
        dict(node, message=None, compiled_code=None, timing=[], adapter_response={})
        for node in found["results"]
        if outcome(node) in ("failed", "skipped")
    ]
    args = found.get("args", {})
    # After a crash, nodes are missing from the results. dbt retry also ignores a failed hook.
    is_whole = code == "1" and not any(node["unique_id"].startswith("operation.") for node in rest)
    # dbt 2 does not restore the arguments for a retry.
    is_first_major = str(found["metadata"].get("dbt_version", "1.")).startswith("1.")
    is_whole = is_whole and (is_first_major or os.environ["INPUT_ARGS"] == "[]")
    if rest and is_whole and args.get("which") in ("build", "run", "test", "seed", "snapshot"):
        args.update(vars={}, invocation_command="")
        return json.dumps(dict(found, results=rest)) + "\n"
    return ""


def main(path: Path, scratch: Path, code: str) -> None:
    found = json.loads(path.read_text(encoding="utf-8"))
    if found["metadata"].get("env", {}).get("quorate") != os.environ["DBT_ENV_CUSTOM_ENV_quorate"]:
        return
    nodes = found["results"]
    for node in sorted(nodes, key=lambda node: outcome(node) == "failed"):
        sys.stdout.buffer.write(step(node).encode())
    names = (f"{name}\n" for node in nodes for name in node["unique_id"].split(".")[2:3])
    (scratch / "names").write_text("".join(names), encoding="utf-8")
    if any(node["status"] in ("error", "fail", "runtime error") for node in nodes):
        (scratch / "failed").touch()
    (scratch / "left").write_text(unfinished(found, code), encoding="utf-8")


main(Path(sys.argv[1]), Path(sys.argv[2]), sys.argv[3])
