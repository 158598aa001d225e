#< variable set conformance cluster
#< environment set wide A=wide B=wide C=wide D=wide
#< environment set near C=near D=near
#> submit -p given=run --var said=run
#= run succeeded
#= check succeeded
name: precedence
params: {home: "", given: default, left: default}
vars: {conformance: workflow, said: workflow}
environment: wide
env: {B: workflow, C: workflow, D: workflow}
tasks:
  - id: check
    environment: near
    env:
      D: task
      PARAMS: ${{ params.given }} ${{ params.left }}
      VARS: ${{ vars.said }} ${{ vars.conformance }}
    run: test "$A $B $C $D, $PARAMS, $VARS" = "wide workflow near task, run default, run workflow"
