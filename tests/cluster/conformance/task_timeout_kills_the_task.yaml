#= run failed
#= slow timed_out
#= after upstream_failed
#= cleanup succeeded
name: task-timeout
tasks:
  - {id: slow, timeout: 500ms, run: exec sleep 60}
  - {id: after, needs: slow, run: "true"}
  - {id: cleanup, needs: slow, trigger_rule: all_done, run: sleep 0.1}
