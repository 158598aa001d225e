#= run failed
#= a failed
#= sibling cancelled
#= after cancelled
#= late cancelled
name: end-strategy
on_failure: stop
tasks:
  - {id: a, run: sleep 0.3; exit 1}
  - {id: sibling, run: exec sleep 60}
  - {id: after, needs: sibling, run: "true"}
  - {id: late, delay: 1h, run: "true"}
