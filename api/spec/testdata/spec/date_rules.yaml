triggers: {all: [sales, rates], logical_time: same_hour, when: event.runs.sales.outputs.rows > 0}
defaults: {depends_on_past: true}
tasks:
  - {id: pause, wait: 1m}
  - {id: free, depends_on_past: false, run: "true"}
  - {id: total, run: "true"}
hooks: {finally: {run: "true"}}
