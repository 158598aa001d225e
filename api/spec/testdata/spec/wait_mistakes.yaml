name: waits
tasks:
  - {id: a, wait: soon}
  - {id: b, wait: {}}
  - {id: c, wait: {for: 1m, until: "06:00"}}
  - {id: d, wait: {workflow: etl, logical_time: last_moth}}
  - {id: e, wait: {workflow: etl, logical_time: tomorrow, state: success}}
  - {id: f, wait: {for: 1m, task: x, on_failure: wait}}
  - {id: g, wait: {all: []}}
  - {id: h, wait: {any: [{file: /x}, {for: 1m, timeout: 2m}]}}
  - {id: i, wait: {file: data.csv, poll: 10ms}, outputs: {a: "1"}}
  - {id: j, wait: {file: {unchanged_for: 1s}, on_timeout: go}}
  - {id: k, wait: 1m, retry: 3, timeout: 1h}
  - {id: l, wait: {path: /x, pokes: 3}}
  - {id: m, wait: 1m, run: echo}
  - {id: n, wait: {workflow: etl, logical_time: last3Hours}}
  - {id: o, wait: {workflow: waits}}
  - {id: p, wait: {all: [1m, {workflow: waits, logical_time: this_week}]}}
  - {id: q, wait: {workflow: waits, logical_time: yesterday}}
  - {id: r, wait: {any: [{file: x.csv}, 1m], on_failure: wait}, outputs: {a: "1"}}
