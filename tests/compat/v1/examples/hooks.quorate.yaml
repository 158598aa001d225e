# What comes at moments of a run, whatever its tasks are: a note when it begins, another when it
# has failed, and cleaning up in any case. A hook that fails is shown, and changes nothing.
# A hook can be another workflow, too: `failure: {workflow: tell-somebody}`.
name: hooks
params:
  exit_code: {type: int, default: 0}
tasks:
  - id: work
    run: exit "$EXIT_CODE"
    env: {EXIT_CODE: "${{ params.exit_code }}"}
hooks:
  start:
    run: echo "begun"
  failure:
    run: echo "work is $STATE"
    env: {STATE: "${{ tasks.work.state }}"}
  finally:
    run: echo "cleaned up after a run that has $STATE"
    env: {STATE: "${{ run.state }}"}
