#= run succeeded
#= load succeeded
#= check succeeded
#= publish succeeded
#= repair skipped
name: conditions-success
tasks:
  - {id: load, run: sleep 0.2}
  - id: check
    needs: load
    trigger_rule: all_done
    switch:
      - {when: tasks.load.state == "succeeded", then: publish}
      - else: repair
  - {id: publish, run: sleep 0.2}
  - {id: repair, run: sleep 0.2}
