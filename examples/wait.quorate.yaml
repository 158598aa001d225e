# Waits until another workflow has run for the same day and files have arrived. Waiting for runs or
# for a time uses no worker. A worker polls for files.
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
  - id: rates                           # combined conditions: polls for the file after that run
    wait:
      all: [{workflow: etl, logical_time: same_day}, {file: "${{ params.inbox }}/*.csv"}]
      poll: 1s
  - id: calm                            # whichever happens first
    wait: {any: [1s, "06:00"]}
  - id: load
    needs: [prices, orders, rates, calm]
    run: echo "$COUNT files, the first is $FIRST"
    env:
      COUNT: "${{ tasks.orders.outputs.count }}"
      FIRST: "${{ tasks.orders.outputs.path }}"
