#= run failed
#= load failed
#= check succeeded
#= repair succeeded
#= use upstream_failed
name: conditions-not-all
tasks:
  - {id: load, run: sleep 0.2; exit 3}
  - id: check
    needs: load
    trigger_rule: all_done
    switch:
      - {when: tasks.load.state == "failed", then: repair}
  - {id: repair, run: sleep 0.2}
  - {id: use, needs: load, run: sleep 0.2}
