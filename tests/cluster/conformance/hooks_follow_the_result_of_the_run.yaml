#= run failed
#= load failed
#= hook_start succeeded
#= hook_success skipped
#= hook_failure succeeded
#= hook_finally failed
name: hooks
tasks:
  - {id: load, run: sleep 0.3; exit 1}
hooks:
  start: {run: sleep 0.1}
  success: {run: "true"}
  failure: {run: sleep 0.2}
  finally: {run: exit 1}
