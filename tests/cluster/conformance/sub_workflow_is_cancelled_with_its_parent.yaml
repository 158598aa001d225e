#< apply -f tests/cluster/conformance/called/load.yaml
#> until load running
#> cancel @last
#= run cancelled
#= load cancelled
#= report cancelled
name: sub-workflow-stop
params: {home: ""}
tasks:
  - {id: load, workflow: {name: called, params: {home: "${{ params.home }}"}}}
  - {id: report, needs: load, run: "true"}
