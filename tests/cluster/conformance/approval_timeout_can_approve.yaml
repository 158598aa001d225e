#= run succeeded
#= ask succeeded
#= publish succeeded
name: approval-grant
tasks:
  - id: ask
    approval:
      message: Publish?
      timeout: 700ms
      on_timeout: approve
      inputs: {copies: 3}
  - id: publish
    needs: ask
    run: test "$COPIES" = 3
    env: {COPIES: "${{ tasks.ask.outputs.copies }}"}
