name: typos
shedule: "@daily"
lables: {a: b}
on: push
tasks:
  - id: a
    need: b
    run: echo hi
  - id: b
    rnu: echo hi
    timout: 30s
  - id: c
    run: echo hi
    frobnicate: true
    retry: {limit: 1, attempts: 3, dealy: 1s}
