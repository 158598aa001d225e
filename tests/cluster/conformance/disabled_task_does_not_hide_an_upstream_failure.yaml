#= run failed
#= load failed
#= left_out upstream_failed
#= use upstream_failed
name: forbidden-failure
tasks:
  - {id: load, run: sleep 0.2; exit 1}
  - {id: left_out, needs: load, disabled: true, run: "true"}
  - {id: use, needs: left_out, run: "true"}
