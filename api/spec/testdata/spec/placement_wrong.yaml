name: where
priority: high
tasks:
  - id: a
    run: ./a
    group: etl
    runs_on: {group: web}
    pool: {slots: 2}
    priority: 1001
    dispatch_timeout: 0s
  - id: b
    run: ./b
    pool: {name: my pool, slots: 0}
    resources: {cpu: 1e3, memory: 512, gpu: 1}
  - id: c
    noop: true
    pool: reports
