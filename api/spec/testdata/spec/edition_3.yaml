edition: 3
tasks:
  - {id: a, wait: {workflow: up, logical_time: same}}
  - {id: b, wait: {any: [{workflow: up, logical_time: yesterday}, {workflow: other}]}}
