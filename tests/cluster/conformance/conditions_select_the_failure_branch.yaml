#= run succeeded
#= load failed
#= check succeeded
#= publish skipped
#= repair succeeded
name: conditions-failure
tasks:
  - {id: load, run: sleep 0.2; exit 3}
  - id: check
    needs: load
    trigger_rule: all_done
    switch:
      - {when: tasks.load.state == "succeeded", then: publish}
      - else: repair
  - {id: publish, run: sleep 0.2}
  - {id: repair, run: sleep 0.2}
