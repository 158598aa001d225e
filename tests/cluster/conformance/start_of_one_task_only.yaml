#> submit --from b --until b
#= run succeeded
#= a skipped
#= b succeeded
#= c skipped
name: start-only
params: {home: ""}
tasks:
  - {id: a, run: exit 1}
  - {id: b, needs: a, run: "true"}
  - {id: c, needs: b, run: exit 1}
