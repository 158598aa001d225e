name: retention
schedule: {every: 1m}
retention:
  age: 30d
  runs: 50000
  log_age: 90min
  artifact_age: 1w
  size: 500MiB
run: ./check
