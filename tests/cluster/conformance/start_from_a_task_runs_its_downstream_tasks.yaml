#> submit --from b
#= run succeeded
#= a skipped
#= b succeeded
#= c succeeded
#= x skipped
name: start-post
params: {home: ""}
tasks:
  - {id: a, run: exit 1}
  - {id: b, needs: a, run: "true"}
  - {id: c, needs: [b, x], run: "true"}
  - {id: x, run: exit 1}
