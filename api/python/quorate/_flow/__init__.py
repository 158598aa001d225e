"""Runs a flow: plain Python whose calls of tasks are recorded.

`runner` makes each `call`, with the keys that `keys` reads and the names that `identity` gives.
`journal` decides what a restarted flow reuses, `results` stores it, and `link` talks to the worker.
`process` ties these to the process of an attempt. A flow in a unit test uses only the first four.
"""


class Stopped(BaseException):
    """The flow was cancelled, or may start no further call. `except Exception` must not hide it."""


# In a call's key, this replaces the dot before its number if its arguments cannot be told apart from
# those of an earlier call.
AMBIGUOUS = "_"
