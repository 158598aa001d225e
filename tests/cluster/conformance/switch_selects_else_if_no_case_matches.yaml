#= run succeeded
#= route succeeded
#= large skipped
#= behind skipped
#= otherwise succeeded
name: switch-else
params: {kind: b}
tasks:
  - id: route
    switch:
      - {when: params.kind == "a", then: large}
      - else: otherwise
  - {id: large, run: sleep 0.2}
  - {id: behind, needs: large, run: sleep 0.2}
  - {id: otherwise, run: sleep 0.2}
