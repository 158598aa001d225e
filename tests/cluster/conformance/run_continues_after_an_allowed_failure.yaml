#= run succeeded
#= optional failed
#= after succeeded
#= done succeeded
name: continue
tasks:
  - {id: optional, continue_on_failure: true, run: sleep 0.2; exit 5}
  - {id: after, needs: optional, run: sleep 0.2}
  - {id: done, needs: after, noop: true}
