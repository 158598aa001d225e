#= run succeeded
#= flaky succeeded
#= after succeeded
name: retry
tasks:
  - id: flaky
    retry: {limit: 2, delay: 300ms}
    run: sleep 0.1; [ "$QUORATE_ATTEMPT" -ge 3 ]
  - {id: after, needs: flaky, run: sleep 0.1}
