#> until again retrying
#> until ask asking
#> until lost queued
#> cancel @last
#= run cancelled
#= again cancelled
#= later cancelled
#= ask cancelled
#= lost cancelled
name: stop-waiting
params: {home: ""}
tasks:
  - {id: again, run: exit 1, retry: {limit: 3, delay: 1h}}
  - {id: later, delay: 1h, run: "true"}
  - {id: ask, approval: {message: "Go on?"}}
  - {id: lost, run: "true", runs_on: {nobody: has}}
