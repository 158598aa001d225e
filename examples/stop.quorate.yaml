# Fails fast. After one failure, running tasks are killed, no new tasks start, and a hook reports
# the cause.
#
#     quorate run examples/stop.quorate.yaml
name: stop
description: Trains two models and stops if either fails.
on_failure: stop

hooks:
  failure:
    run: echo "the small one ended with $CODE"
    env: {CODE: "${{ tasks.small.exit_code }}"}

tasks:
  - id: features
    run: echo "features are ready"
  - id: small
    needs: features
    run: sleep 0.2; echo "no convergence" >&2; exit 3
  - id: large
    needs: features
    run: sleep 600
  - id: compare
    needs: [small, large]
    run: echo "which is better?"
