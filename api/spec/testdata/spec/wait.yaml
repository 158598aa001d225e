name: waits
params: {day: {type: date, default: "2026-11-20"}}
tasks:
  - {id: span, wait: 10m}
  - {id: morning, wait: "06:00"}
  - {id: said, wait: {until: "${{ params.day }}T09:30", timeout: 2h, on_timeout: skip}}
  - {id: day, wait: {workflow: etl}}
  - id: last_week
    needs: day
    when: params.day != ""
    wait: {workflow: etl, task: publish, state: ended, logical_time: last_week, on_failure: wait, timeout: 1d}
  - id: tree
    wait:
      all:
        - {workflow: a, logical_time: last_3_hours}
        - any: [{workflow: b, state: failed}, 5m, "2026-11-21"]
  - id: inbox
    wait: {file: {path: "/data/${{ params.day }}/*.csv", unchanged_for: 30s}, poll: 10s}
  - {id: there, wait: {file: /data/ready}, runs_on: {zone: eu}}
  - id: api
    wait: {http: {url: "https://x/state", expect: {condition: "response.json.ready"}}, timeout: 1h}
    outputs: {rows: "${{ response.json.rows }}"}
  - id: either
    wait:
      any:
        - {file: "/data/${{ params.day }}/full.csv"}
        - all: [{file: {path: /data/delta.csv, unchanged_for: 10s}}, {http: {url: "https://x/state", expect: {condition: "response.json.ready"}}}]
      poll: 30s
      on_timeout: skip
  - id: table
    wait: {sql: {connection: PG_URL, query: "select 1 from loads where day = :day", params: {day: "${{ params.day }}"}}}
  - id: mixed
    wait:
      any:
        - all: [{workflow: etl, logical_time: same_day}, {file: "/data/${{ params.day }}.csv"}]
        - "23:00"
        - {sql: {connection: PG_URL, query: select 1 from loads}}
      on_failure: wait
    secrets: [PG_URL]
    runs_on: {zone: eu}
  - {id: after, needs: mixed, run: 'echo "$FOUND"', env: {FOUND: "${{ tasks.mixed.outputs.path }}"}}
