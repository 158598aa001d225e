# Tries three mirrors in parallel. The downstream task starts after the first success and does not
# wait for the other mirrors.
#
#     quorate run examples/mirrors.quorate.yaml
name: mirrors
description: Fetches a file from the first mirror that has it.

tasks:
  - id: near
    run: echo "near is down"; exit 1
    continue_on_failure: true
  - id: far
    run: sleep 0.1; echo "from=far" >> "$QUORATE_OUTPUT"
    continue_on_failure: true
  - id: archive
    run: sleep 0.6; echo "from=archive" >> "$QUORATE_OUTPUT"
    continue_on_failure: true

  - id: use
    needs: [far, archive]
    trigger_rule: one_success
    run: echo "took it from $FROM"
    env:
      FROM: ${{ tasks.far.outputs.from | default(tasks.archive.outputs.from) }}

  - id: report
    needs: [near, far, archive]
    trigger_rule: all_done
    run: |
      echo "near has $NEAR, far has $FAR"
    env: {NEAR: "${{ tasks.near.state }}", FAR: "${{ tasks.far.state }}"}
