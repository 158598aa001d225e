steps:
  - name: extract
    command: ./extract
    timeout_sec: 90
    retry_policy: {limit: 3, interval_sec: 5, max_interval_sec: 60}
  - id: load
    script: ./load
    depends_on: [extract]
    timeout-minutes: 1.5
    retries: 2
    runs-on: {zone: eu}
  - id: check
    script: ./check
    depends: load
params:
  limit: {type: integer, default: 3}
