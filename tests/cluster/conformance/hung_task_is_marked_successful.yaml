#> until a running
#> mark-success @last a
#= run succeeded
#= a succeeded
#= b succeeded
name: forced-success
params: {home: ""}
tasks:
  - {id: a, run: exec sleep 60}
  - {id: b, needs: a, run: "true"}
