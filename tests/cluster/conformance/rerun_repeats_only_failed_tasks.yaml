#> wait @last
#> touch gate
#> retry @last
#= run succeeded
#= first succeeded
#= second succeeded
#= beside succeeded
#= third succeeded
name: recover-failed
params: {home: ""}
env: {HERE: "${{ params.home }}"}
tasks:
  - id: first
    run: mkdir "$HERE/once"; echo rows=7 >> "$QUORATE_OUTPUT"
  - {id: second, needs: first, run: 'test -e "$HERE/gate"'}
  - {id: beside, run: 'mkdir "$HERE/beside"'}
  - id: third
    needs: [second, beside]
    run: test "$ROWS" = 7
    env: {ROWS: "${{ tasks.first.outputs.rows }}"}
