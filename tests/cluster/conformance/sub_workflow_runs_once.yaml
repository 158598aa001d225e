#< apply -f tests/cluster/conformance/called/load.yaml
#> until load running
#> touch gate
#= run succeeded
#= load succeeded
#= report succeeded
name: sub-workflow
params: {home: ""}
tasks:
  - id: load
    workflow: {name: called, params: {home: "${{ params.home }}"}}
  - id: report
    needs: load
    run: test "$ROWS" = 7
    env: {ROWS: "${{ tasks.load.outputs.rows }}"}
