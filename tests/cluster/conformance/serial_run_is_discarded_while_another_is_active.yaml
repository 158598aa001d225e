#> until alone running
#> refused submit serial-discard
#> cancel @last
#= run cancelled
#= alone cancelled
name: serial-discard
params: {home: ""}
concurrency: {limit: 1, on_conflict: skip}
tasks:
  - {id: alone, run: sleep 60}
