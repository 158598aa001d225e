"""Gives each repository of a namespace its own checkout on the workers."""

from __future__ import annotations

import hashlib
import os

from ..._compiler import emit
from ..host import contract
from .report import Dag, Problem
from .request import Request

# A workflow has this label unless its repository was the first of the namespace.
LABEL = "airflow-checkout"


def _name(text: str) -> str:
    return hashlib.sha256(os.fsencode(text)).hexdigest()[:8]


def choose(request: Request, dags: list[Dag]) -> list[Problem]:
    """A folder is the repository from which any of its DAGs was applied before."""
    stored = {name: it for name, it in request.stored("workflows").items() if "airflow" in it}
    ids, problems = sorted(dag.id for dag in dags), []
    name = next((stored[it].get(LABEL, "") for it in ids if it in stored), None)
    if request.command == "run":
        name = contract.LOCAL_CHECKOUT + _name(str(request.root))
    elif name is None and stored and ids:
        name = _name(ids[0])
        message = f"these DAGs get their own checkout, apart from that of {min(stored)}"
        advice = "if they replace a DAG whose tasks left files, keep that DAG for this apply"
        problems.append(Problem("", None, message, advice, "airflow-checkout"))
    for dag in dags if name else []:
        if dag.yaml and dag.draft:
            keys = dag.draft.keys
            keys["env"] |= contract.files_env(checkout=name)
            keys["labels"] |= {} if request.command == "run" else {LABEL: name}
            dag.yaml, dag.lines = emit.write(dag.draft.comment, keys, dag.line)
    return problems
