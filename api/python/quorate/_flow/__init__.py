"""Runs a flow: plain Python whose calls of tasks are recorded.

`runner` makes each `call`, with the keys that `keys` reads and the names that `identity` gives.
`journal` decides what a restarted flow reuses, `results` stores it, and `link` talks to the worker.
`failures` follows the exceptions that the flow catches, and `steps` starts child runs. `process`
ties these to the process of an attempt, with `stop`, `carry` and `children`.
"""


class Stopped(BaseException):
    """The flow was cancelled, or may start no further call. `except Exception` must not hide it."""


class Exited(SystemExit, Exception):
    """A call has exited with an error code. As in a graph, that is a failure of this task alone."""


# In a call's key, this replaces the dot before its number if its arguments cannot be told apart from
# those of an earlier call.
AMBIGUOUS = "_"
