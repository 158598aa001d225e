#= run succeeded
#= count succeeded
#= route succeeded
#= large skipped
#= small succeeded
#= nothing skipped
#= report succeeded
name: switch-first
tasks:
  - id: count
    run: sleep 0.2; echo rows=7 >> "$QUORATE_OUTPUT"
  - id: route
    needs: count
    switch:
      - {when: tasks.count.outputs.rows | int > 100, then: large}
      - {when: tasks.count.outputs.rows | int > 5, then: [small]}
      - {when: tasks.count.outputs.rows | int > 0, then: [nothing]}
  - {id: large, run: sleep 0.2}
  - {id: small, run: sleep 0.2}
  - {id: nothing, run: sleep 0.2}
  - id: report
    needs: [large, small]
    trigger_rule: none_failed_min_one_success
    run: sleep 0.2
