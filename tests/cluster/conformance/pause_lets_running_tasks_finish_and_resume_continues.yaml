#> until first running
#> pause @last
#> middle
#> touch gate
#> until first succeeded
#> until second queued
#> resume @last
#= run succeeded
#= first succeeded
#= second succeeded
name: pause
params: {home: ""}
env: {GATE: "${{ params.home }}/gate"}
tasks:
  - {id: first, run: 'until [ -e "$GATE" ]; do sleep 0.05; done'}
  - {id: second, needs: first, run: "true"}
