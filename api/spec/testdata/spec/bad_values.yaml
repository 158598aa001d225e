name: Bad Name
labels: {"a b": c, d: [e]}
timeout: 30
params:
  2day: x
  none:
  both: {type: string, default: a, required: true}
  neither: {description: what is it?}
  wrong: {type: int, default: many}
  kind: {type: strin}
  optional: {type: string, required: false}
  flag: {default: 1, required: maybe}
env: {1A: x, QUORATE_RUN_ID: x, LIST: [a], OK: yes}
defaults:
  shell: bash -e
  timeout: 0s
  env: {A: b}
tasks:
  - id: a+b
    run: "true"
  - run: "true"
  - id: c
  - id: d
    run: ""
  - id: e
    run: [echo, hi]
  - just a text
  - id: f
    run: "true"
    trigger_rule: all_sucess
    retry: {delay: 10, backoff: 0.5, max_delay: 1s}
    timeout: soon
    artifacts: [/etc/passwd, ../x, ok.txt]
    runs_on: fast
    shell: []
  - id: behind
    run: echo
    shell: [bash, -lc]
  - name: A long title
    run: "true"
  - id: g
    run: "true"
    retry: 1001
  - id: h
    run: "a\0b"
    retry: {limit: 1.5, delay: 10s, max_delay: 1s}
outputs: [a, b]
