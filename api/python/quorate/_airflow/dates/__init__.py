"""Airflow's timetables as schedules, and the dates that the tasks of a run see.

Quorate's logical date is the time at which a scheduled run starts, which Airflow calls `run_after`.
For a manual run, both programs have the same logical date. A label on the workflow, which its runs
inherit, says how the other dates follow, so that no DAG file is needed to read them.
"""

from .cron import Unsupported
from .runs import (
    NO_DATE_LABEL,
    RUN_ID_LABEL,
    TRIGGERED_LABEL,
    RunDates,
    logical_times,
    of_run,
    plain,
)
from .timetable import Plan, plan, summary

__all__ = [
    "NO_DATE_LABEL",
    "RUN_ID_LABEL",
    "TRIGGERED_LABEL",
    "Plan",
    "RunDates",
    "Unsupported",
    "logical_times",
    "of_run",
    "plain",
    "plan",
    "summary",
]
