#= run failed
#= far failed
#= near succeeded
name: group-without-workers
tasks:
  - {id: far, run: "true", group: elsewhere, dispatch_timeout: 300ms}
  - {id: near, run: "true"}
