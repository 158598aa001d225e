# A failure handler does not replace its branch: the task after the branches needs both.
# A task with `needs: []` is not waited for.
name: order-switch-alert
order: sequential
tasks:
  - {id: choose, switch: [{when: "true", then: fast}, {else: slow}]}
  - {id: fast, run: "true"}
  - {id: alert, needs: fast, trigger_rule: one_failed, run: "true"}
  - {id: aside, needs: [], run: "true"}
  - {id: slow, run: "true"}
  - {id: publish, run: "true"}
