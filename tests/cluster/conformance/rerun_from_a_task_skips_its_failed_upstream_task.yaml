#> wait @last
#> retry @last --from b
#= run succeeded
#= a skipped
#= b succeeded
#= c succeeded
name: forced
params: {home: ""}
tasks:
  - {id: a, run: exit 1}
  - {id: b, needs: a, run: "true"}
  - {id: c, needs: b, run: "true"}
