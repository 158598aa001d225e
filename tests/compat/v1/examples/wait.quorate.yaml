# Goes on once another workflow has run for the same day, and files have come in. Waiting for runs
# and for time takes no worker; for a file one looks now and then.
name: wait
params:
  inbox: {type: string, default: /var/spool/orders}
tasks:
  - id: prices
    wait: {workflow: etl, logical_time: same_day, timeout: 3h}
  - id: orders
    wait:
      file: {path: "${{ params.inbox }}/*.csv", unchanged_for: 1s}
      poll: 1s
      timeout: 1h
  - id: rates                           # all of it may be joined: the file is looked for after that run
    wait:
      all: [{workflow: etl, logical_time: same_day}, {file: "${{ params.inbox }}/*.csv"}]
      poll: 1s
  - id: calm                            # whichever comes first
    wait: {any: [1s, "06:00"]}
  - id: load
    needs: [prices, orders, rates, calm]
    run: echo "$COUNT files, the first is $FIRST"
    env:
      COUNT: "${{ tasks.orders.outputs.count }}"
      FIRST: "${{ tasks.orders.outputs.path }}"
