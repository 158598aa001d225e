"""Compiles a `NAME.quorate.py` file to YAML. Only the CLI runs this package, on the client.

`source` imports the file. `graph` calls each workflow function with placeholders (`refs`) and
records the tasks, while `control` and `variables` look for code that a run would not follow.
`flows` reads a flow without calling it, and makes it one task.
`stability` repeats all this to find what depends on the machine.

`document` turns the tasks into keys, with `templates` for the values that the cluster evaluates and
`script` for the arguments of Python tasks. `emit` writes the YAML. The CLI validates that YAML like
any other, so this package does not know the rules of most keys.
"""

from __future__ import annotations

import contextlib
from collections.abc import Iterator
from typing import NamedTuple

from .._base import Mistake as Mistake
from .._base import Refused


class Finding(NamedTuple):
    """A remark about a line of the workflow file, with its name in the catalog of warnings."""

    name: str
    message: str
    help: str
    line: int


@contextlib.contextmanager
def at_line(line: int) -> Iterator[None]:
    """Give a line to the errors that have none."""
    try:
        yield
    except Refused as error:
        raise Mistake(str(error), line=line) from None
    except Mistake as mistake:
        mistake.line = mistake.line or line
        raise
