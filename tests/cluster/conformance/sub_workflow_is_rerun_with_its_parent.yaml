#< apply -f tests/cluster/conformance/called/load.yaml
#> until before failed
#> touch gate
#> retry @last
#= run succeeded
#= before succeeded
#= load succeeded
name: sub-workflow-recover
params: {home: ""}
tasks:
  - {id: before, run: 'test -e "$HERE/gate"', env: {HERE: "${{ params.home }}"}}
  - {id: load, needs: before, workflow: {name: called, params: {home: "${{ params.home }}"}}}
