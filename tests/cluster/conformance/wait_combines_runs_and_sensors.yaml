#< apply -f tests/cluster/conformance/called/load.yaml
#> submit --logical-time 2026-11-20
#> until load running
#> touch gate
#> until load succeeded
#> touch arrived
#= run succeeded
#= load succeeded
#= both succeeded
#= either succeeded
#= never skipped
#= report succeeded
# The logical date is unique, because other cases start and cancel `called` at the same time.
name: dependent-on-both
params: {home: ""}
env: {HERE: "${{ params.home }}"}
tasks:
  - {id: load, workflow: {name: called, params: {home: "${{ params.home }}"}}}
  - id: both
    wait: {all: [{workflow: called, logical_time: same}, {file: "${{ params.home }}/arrived"}], poll: 1s}
  - id: either
    wait: {any: [{workflow: called, logical_time: same}, {file: "${{ params.home }}/nothing"}], poll: 1s}
  - id: never
    wait: {all: [1s, {file: "${{ params.home }}/nothing"}], poll: 1s, timeout: 3s, on_timeout: skip}
  - id: report
    needs: [both, either]
    run: test "$FOUND" = "$HERE/arrived"
    env: {FOUND: "${{ tasks.both.outputs.path }}"}
