#> until long running
#> cancel @last
#= run cancelled
#= long cancelled
#= after cancelled
#= done succeeded
name: stop
params: {home: ""}
tasks:
  - {id: long, needs: done, run: exec sleep 60}
  - {id: after, needs: long, run: "true"}
  - {id: done, run: "true"}
