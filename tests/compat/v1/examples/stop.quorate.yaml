# Where one failure makes the rest worthless: what runs is killed, what has not begun never will,
# and the hook tells what it was.
#
#     quorate run examples/stop.quorate.yaml
name: stop
description: Trains two models, and wants both or none.
on_failure: stop

tasks:
  - id: features
    run: echo "features are there"
  - id: small
    needs: features
    run: sleep 0.2; echo "no convergence" >&2; exit 3
  - id: large
    needs: features
    run: sleep 600
  - id: compare
    needs: [small, large]
    run: echo "which is better?"

hooks:
  failure:
    env: {CODE: "${{ tasks.small.exit_code }}"}
    run: echo "the small one ended with $CODE"
