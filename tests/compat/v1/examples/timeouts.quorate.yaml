# What takes too long: a slow query is killed and tried once more, then something older is good
# enough. The run itself may not take more than a minute, and is said to be late after half of that.
#
#     quorate run examples/timeouts.quorate.yaml
name: timeouts
description: A report that would rather be old than late.
timeout: 1m
deadline: 30s

params:
  seconds: {type: float, default: 20, description: How long the query takes.}

tasks:
  - id: fresh
    timeout: 300ms
    retry: {limit: 1, delay: 50ms, on: timeout}
    continue_on_failure: true
    env: {SECONDS_NEEDED: "${{ params.seconds }}"}
    run: sleep "$SECONDS_NEEDED"; echo "fresh figures"

  - id: cached
    needs: fresh
    when: tasks.fresh.state != "succeeded"
    run: echo "figures of yesterday"

  - id: report
    needs: [fresh, cached]
    trigger_rule: none_failed
    env: {FRESH: "${{ tasks.fresh.state }}"}
    run: |
      echo "fresh: $FRESH"
