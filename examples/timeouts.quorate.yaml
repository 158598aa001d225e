# Timeouts with a fallback. A slow query is killed and retried once, then cached data is used. The
# run times out after one minute and is reported as late after 30 seconds.
#
#     quorate run examples/timeouts.quorate.yaml
name: timeouts
description: Falls back to cached data if the query is too slow.

params:
  seconds: {type: float, default: 20, description: How long the query takes.}
timeout: 1m
deadline: 30s

tasks:
  - id: fresh
    run: sleep "$SECONDS_NEEDED"; echo "fresh figures"
    env: {SECONDS_NEEDED: "${{ params.seconds }}"}
    retry: {limit: 1, delay: 50ms, on: timeout}
    continue_on_failure: true
    timeout: 300ms

  - id: cached
    needs: fresh
    when: tasks.fresh.state != "succeeded"
    run: echo "figures of yesterday"

  - id: report
    needs: [fresh, cached]
    trigger_rule: none_failed
    run: |
      echo "fresh: $FRESH"
    env: {FRESH: "${{ tasks.fresh.state }}"}
