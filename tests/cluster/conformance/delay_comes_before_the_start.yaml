#= run succeeded
#= now succeeded
#= later succeeded
#= nothing succeeded
name: delay
tasks:
  - {id: now, run: sleep 0.1}
  - {id: later, needs: now, delay: 500ms, run: sleep 0.1}
  - {id: nothing, needs: later, delay: 200ms, noop: true}
