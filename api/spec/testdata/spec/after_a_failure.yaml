name: after_a_failure
tasks:
  - {id: load, run: exit 3}
  - {id: tell, needs: load, when: failure(), run: "true"}
  - {id: clean, needs: load, when: "${{ always() }}", run: "true"}
  - {id: strict, needs: load, when: failure(), trigger_rule: all_success, run: "true"}
  - {id: plain, needs: load, when: success(), run: "true"}
  - id: choose
    needs: load
    switch:
      - {when: failure() and tasks.load.state == "timed_out", then: later}
  - {id: later, run: "true"}
  - {id: repair, needs: load, when: tasks.load.state == "failed", run: "true"}
  - {id: publish, needs: load, when: tasks.load.state == "succeeded", run: "true"}
  - id: choose_by_state
    needs: load
    switch:
      - {when: tasks.load.state == "succeeded", then: go_on}
      - else: stop
  - {id: go_on, run: "true"}
  - {id: stop, run: "true"}
