#= run succeeded
#= load failed
#= repair succeeded
#= choose succeeded
#= publish skipped
#= undo succeeded
name: condition-on-failure
tasks:
  - {id: load, run: sleep 0.2; exit 3}
  - {id: repair, needs: load, when: tasks.load.state == "failed", run: sleep 0.2}
  - id: choose
    needs: load
    switch:
      - {when: tasks.load.state == "succeeded", then: publish}
      - else: undo
  - {id: publish, run: sleep 0.2}
  - {id: undo, run: sleep 0.2}
