# Hooks run when a run starts, when it fails, and at its end whatever the result. A failed hook is
# reported but does not change the run's result. A hook can also run a sub-workflow: `failure:
# {workflow: notify-team}`.
name: hooks
params:
  exit_code: {type: int, default: 0}
hooks:
  start:
    run: echo "begun"
  failure:
    run: echo "work is $STATE"
    env: {STATE: "${{ tasks.work.state }}"}
  finally:
    run: echo "cleaned up after a run that has $STATE"
    env: {STATE: "${{ run.state }}"}
tasks:
  - id: work
    run: exit "$EXIT_CODE"
    env: {EXIT_CODE: "${{ params.exit_code }}"}
