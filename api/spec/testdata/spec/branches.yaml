name: branches
params: {rows: 1}
tasks:
  - {id: a-b, run: "true"}
  - id: route
    needs: a-b
    trigger_rule: all_done
    switch:
      - when: tasks["a-b"].state == "failed"
        then: [c, d]
      - {when: "${{ params.rows > 3 }}", then: d}
      - else: e
  - {id: c, noop: true, when: success()}
  - {id: d, noop:, disabled: true, trigger_rule: none_failed_min_one_success}
  - {id: e, run: "true", if: params.rows > 2, continue-on-error: true}
  - {id: f, needs: [c, a-b], run: "true", trigger_rule: all_failed}
