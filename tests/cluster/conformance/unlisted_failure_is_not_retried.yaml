#= run failed
#= a failed
#= b succeeded
name: retry-on
tasks:
  - id: a
    retry: {limit: 5, delay: 1h, on: [exit:75, timeout]}
    run: sleep 0.2; exit 3
  - id: b
    retry: {limit: 5, delay: 200ms, jitter: 0.5, on: exit:75}
    run: sleep 0.1; [ "$QUORATE_ATTEMPT" -ge 2 ] || exit 75
