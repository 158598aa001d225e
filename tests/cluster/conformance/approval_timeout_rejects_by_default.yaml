#= run failed
#= ask timed_out
#= publish upstream_failed
name: approval-reject
tasks:
  - id: ask
    approval: {message: "Publish?", timeout: 700ms, on_timeout: reject}
  - {id: publish, needs: ask, run: "true"}
