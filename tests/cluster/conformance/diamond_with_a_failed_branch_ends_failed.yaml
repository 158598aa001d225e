#= run failed
#= a succeeded
#= b failed
#= between upstream_failed
#= c succeeded
#= d upstream_failed
name: diamond
tasks:
  - {id: a, run: sleep 0.1}
  - {id: b, needs: a, run: sleep 0.1; exit 1}
  - {id: between, needs: b, run: "true"}
  - {id: c, needs: a, run: sleep 0.4}
  - {id: d, needs: [between, c], run: "true"}
