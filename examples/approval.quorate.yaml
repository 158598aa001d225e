# Waits for a person to run `quorate approve @last sign_off -i copies=2` or `quorate reject`. With
# no response within a day, the approval is rejected.
name: approval
params:
  report: {type: string, default: sales}
tasks:
  - id: write
    run: echo "the report on $REPORT"
    env: {REPORT: "${{ params.report }}"}
  - id: sign_off
    needs: write
    approval:
      message: "Print the report on ${{ params.report }}?"
      approvers: [group:finance]
      inputs:
        copies: {type: int, default: 1}
        remark: {type: string, default: none}
      timeout: 24h
      on_timeout: reject
  - id: print
    needs: sign_off
    run: echo "$COPIES copies, $REMARK"
    env:
      COPIES: "${{ tasks.sign_off.outputs.copies }}"
      REMARK: "${{ tasks.sign_off.outputs.remark }}"
