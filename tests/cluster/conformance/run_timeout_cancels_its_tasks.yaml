#= run timed_out
#= slow cancelled
#= after cancelled
name: run-timeout
timeout: 1s
tasks:
  - {id: slow, run: exec sleep 60}
  - {id: after, needs: slow, run: "true"}
