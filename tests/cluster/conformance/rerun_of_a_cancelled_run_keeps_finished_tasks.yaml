#> until second running
#> cancel @last
#> wait @last
#> touch gate
#> retry @last
#= run succeeded
#= first succeeded
#= second succeeded
#= third succeeded
name: recover-stopped
params: {home: ""}
env: {HERE: "${{ params.home }}"}
tasks:
  # This task fails if it runs twice.
  - {id: first, run: 'mkdir "$HERE/once"'}
  - {id: second, needs: first, run: 'until [ -e "$HERE/gate" ]; do sleep 0.05; done'}
  - {id: third, needs: second, run: "true"}
