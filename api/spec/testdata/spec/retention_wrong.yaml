name: retention-wrong
retention:
  age: 6m
  runs: 0
  log_age: 30
  artifact_age: 0s
  size: 100
  days: 7
run: ./check
