#> until a running
#> kill @last a
#> touch gate
#= run failed
#= a cancelled
#= b upstream_failed
#= c succeeded
name: kill
params: {home: ""}
env: {GATE: "${{ params.home }}/gate"}
tasks:
  - {id: a, run: exec sleep 60, retry: {limit: 3}}
  - {id: b, needs: a, run: "true"}
  - {id: c, run: 'until [ -e "$GATE" ]; do sleep 0.05; done'}
