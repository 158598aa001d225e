edition: 4
triggers:
  - all: []
  - {all: [a, a], logical_time: yesterday, state: failed}
  - {workflow: a, logical_time: same}
  - {all: [a, b], when: event.outputs.rows > 0}
  - all: [{workflow: a}]
tasks:
  - {id: pause, wait: 1m, depends_on_past: true}
  - {id: total, depends_on_past: sometimes, run: "true"}
