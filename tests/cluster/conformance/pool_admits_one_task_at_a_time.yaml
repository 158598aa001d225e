#< pool set conformance 1
#> until urgent running
#> touch gate
#= run succeeded
#= other succeeded
#= urgent succeeded
#= third succeeded
name: task-group
params: {home: ""}
env: {HERE: "${{ params.home }}"}
defaults: {pool: conformance}
tasks:
  - {id: other, run: 'exec 9> "$HERE/lock"; flock -n 9; test -e "$HERE/urgent"; sleep 0.1'}
  - id: urgent
    priority: 5
    run: |
      exec 9> "$HERE/lock"; flock -n 9; touch "$HERE/urgent"
      until [ -e "$HERE/gate" ]; do sleep 0.05; done
  - {id: third, run: 'exec 9> "$HERE/lock"; flock -n 9; test -e "$HERE/urgent"; sleep 0.1'}
