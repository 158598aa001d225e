#< apply -f tests/cluster/conformance/called/half.yaml
#> until load failed
#> touch gate
#> retry @last
#= run succeeded
#= load succeeded
#= after succeeded
name: sub-workflow-goes-on
params: {home: ""}
tasks:
  - {id: load, workflow: {name: half, params: {home: "${{ params.home }}"}}}
  - {id: after, needs: load, run: 'test "$ROWS" = 7', env: {ROWS: "${{ tasks.load.outputs.rows }}"}}
