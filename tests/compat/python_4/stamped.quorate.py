"""A workflow written against the Python package of version 0.4.0. Do not adapt it to a change."""

import os

from quorate import at_deploy, context, task, workflow

COMMIT = at_deploy(lambda: os.environ["DEPLOYED_COMMIT"])


@task(secrets=["API_TOKEN"])
def show(count: int) -> None:
    print(COMMIT, context.date(), len(context.secret("API_TOKEN")))
    if count < 1:
        raise ValueError("the count must be positive")


@workflow
def stamped(count: int = 1) -> None:
    show(count)
