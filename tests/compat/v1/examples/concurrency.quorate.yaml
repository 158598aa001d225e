# One load of a region at a time: a second one waits for its turn, in the order in which they were
# submitted, on whatever node. Loads of different regions go side by side.
#
# Instead of `queue`: `skip` refuses the second one, `replace` cancels the first and begins once
# nothing of it runs any more, `allow` lets both go.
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
