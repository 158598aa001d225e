#> submit --until b
#= run succeeded
#= a succeeded
#= b succeeded
#= c skipped
#= x skipped
name: start-pre
params: {home: ""}
tasks:
  - {id: a, run: "true"}
  - {id: b, needs: a, run: "true"}
  - {id: c, needs: b, run: exit 1}
  - {id: x, run: exit 1}
