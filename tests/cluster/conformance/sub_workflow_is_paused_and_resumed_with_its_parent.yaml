#< apply -f tests/cluster/conformance/called/gated.yaml
#> until begins succeeded
#> until ends running
#> pause @last
#> middle
#> touch gate
#> until ends succeeded
#> touch resumed
#> resume @last
#= run succeeded
#= load succeeded
#= begins succeeded
#= ends succeeded
name: sub-workflow-pause
params: {home: ""}
env: {HERE: "${{ params.home }}"}
tasks:
  - {id: load, workflow: {name: gated, params: {home: "${{ params.home }}"}}}
  - {id: begins, run: 'until [ -e "$HERE/begun" ]; do sleep 0.05; done'}
  - {id: ends, run: 'until [ -e "$HERE/ended" ]; do sleep 0.05; done'}
