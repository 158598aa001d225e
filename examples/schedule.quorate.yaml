name: daily-sales
description: Sums the previous day every night, and the previous week on Mondays.
schedule:
  - cron: 30 2 * * *
    jitter: 2m
  - name: weekly
    cron: 0 7 * * MON
    params: {days: 7}
catchup: {mode: last, window: 2d}
params:
  days: 1
  until: {type: date, default: "${{ run.logical_time | date }}"}
timezone: Europe/Paris
tasks:
  - id: sum
    run: echo "total=$(seq "$DAYS" | wc -l) days to $UNTIL" >> "$QUORATE_OUTPUT"
    env:
      DAYS: "${{ params.days }}"
      UNTIL: "${{ params.until }}"
outputs: {total: "${{ tasks.sum.outputs.total }}"}
