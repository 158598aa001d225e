name: rules
on_failure: stop
result_from: [reprot]
max_active_tasks: 0
tasks:
  - {id: up, run: ./up, may_skip: [alone, ask]}
  - {id: alone, noop: true, max_active: 1}
  - {id: ask, needs: up, approval: Go on?}
  - {id: each, needs: up, for_each: {items: [1], paired_with: up}, may_skip: report, run: ./each}
  - id: report
    needs: each
    requires: [{tasks: alone}, {rule: one_don}]
    teardown_of: report
    when: tasks.each.item_counts.bad > tasks.up.item_counts.failed
    run: ./report
