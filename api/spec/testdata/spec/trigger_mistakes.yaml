name: orders
params: {id: {type: int}}
triggers:
  - {webhook: bad name, params: {id: 1}}
  - {params: {id: 1}}
  - {workflow: etl, file: /x, params: {id: 1}}
  - {name: a, workflow: etl, state: won, params: {id: 1}}
  - {name: a, workflow: etl, poll: 1s, params: {id: 1}}
  - {name: b, file: in.csv, state: failed, params: {di: 1}}
  - {name: c, workflow: etl, params: {id: "${{ params.id }}"}}
  - {name: d, cron: "0 1 * * *"}
on: push
run: echo
