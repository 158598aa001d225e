# Allows one run per region at a time. Further runs queue in submission order, whichever node
# received them. Runs for different regions run in parallel.
#
# Other values of `on_conflict`: `skip` rejects the new run, `replace` cancels the old run and
# starts once its tasks have stopped, and `allow` runs both.
name: concurrency
params:
  region: {type: string, enum: [eu, us], default: eu}
  seconds: {type: int, default: 2}
concurrency:
  limit: 1
  on_conflict: queue
  key: ${{ params.region }}
tasks:
  - id: load
    run: sleep "$SECONDS_OF_WORK"; echo "$REGION is loaded"
    env: {REGION: "${{ params.region }}", SECONDS_OF_WORK: "${{ params.seconds }}"}
