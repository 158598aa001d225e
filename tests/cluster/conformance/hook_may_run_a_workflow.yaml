#< apply -f tests/cluster/conformance/called/load.yaml
#> until hook_failure running
#> touch gate
#= run failed
#= work failed
#= hook_failure succeeded
name: hook-workflow
params: {home: ""}
tasks:
  - {id: work, run: exit 1}
hooks:
  failure: {workflow: {name: called, params: {home: "${{ params.home }}"}}}
