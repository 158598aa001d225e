# Retries an unreliable source. Temporary failures are retried with exponential backoff, and other
# failures fail the task immediately.
#
#     quorate run examples/retries.quorate.yaml -p fails=2
name: retries
description: Fetches from an unreliable source.

params:
  fails: {type: int, default: 2, min: 0, description: Number of attempts that fail.}
  code: {type: int, default: 75, description: Exit code of a failed attempt.}

tasks:
  - id: fetch
    run: |
      if [ "$QUORATE_ATTEMPT" -le "$FAILS" ]; then
        echo "the source is down, attempt $QUORATE_ATTEMPT"
        exit "$CODE"
      fi
      echo "attempts=$QUORATE_ATTEMPT" >> "$QUORATE_OUTPUT"
    env: {FAILS: "${{ params.fails }}", CODE: "${{ params.code }}"}
    # Exit code 75 (EX_TEMPFAIL) means a temporary failure. Delays: 50 ms, 100 ms, 200 ms ...
    retry: {limit: 4, delay: 50ms, backoff: 2, max_delay: 1s, jitter: 0.2, on: [exit:75, timeout]}
    timeout: 10s

outputs: {attempts: "${{ tasks.fetch.outputs.attempts }}"}
