# A source that is not always there. What may pass is tried again, each time after a longer wait;
# what will not get better by waiting ends the task at once.
#
#     quorate run examples/retries.quorate.yaml -p fails=2
name: retries
description: Fetches from a source that is down at times.

params:
  fails: {type: int, default: 2, min: 0, description: How often the source is down first.}
  code: {type: int, default: 75, description: What it fails with.}

tasks:
  - id: fetch
    env: {FAILS: "${{ params.fails }}", CODE: "${{ params.code }}"}
    # 75 is what programs say that want to be tried again (EX_TEMPFAIL). 50 ms, 100 ms, 200 ms ...
    retry: {limit: 4, delay: 50ms, backoff: 2, max_delay: 1s, jitter: 0.2, on: [exit:75, timeout]}
    timeout: 10s
    run: |
      if [ "$QUORATE_ATTEMPT" -le "$FAILS" ]; then
        echo "the source is down, attempt $QUORATE_ATTEMPT"
        exit "$CODE"
      fi
      echo "attempts=$QUORATE_ATTEMPT" >> "$QUORATE_OUTPUT"

outputs: {attempts: "${{ tasks.fetch.outputs.attempts }}"}
