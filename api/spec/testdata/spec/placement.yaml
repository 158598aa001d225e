name: where
priority: 10
defaults:
  pool: reports
  runs_on: {zone: eu}
  resources: {cpu: 250m}
tasks:
  - id: a
    run: ./a
    worker_group: etl
  - id: b
    run: ./b
    pool: {name: printers, slots: 2}
    priority: -5
    runs_on: {disk: ssd}
    resources: {cpu: 1.5, memory: 512Mi}
    dispatch_timeout: 10m
