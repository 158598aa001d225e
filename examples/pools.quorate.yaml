# Limits the load on a shared database to two reports at a time, across all workflows. Create the
# pool first with `quorate pool set reports 2`.
#
# `total` has the highest priority, so it gets the first free slot. `quorate pool get reports` shows
# which tasks hold slots, and `quorate ls tasks @last` shows what the others wait for.
name: pools
defaults: {pool: reports}
tasks:
  - id: customers
    run: sleep 0.3; echo "customers are counted"
  - id: orders
    run: sleep 0.3; echo "orders are counted"
  - id: total
    run: sleep 0.3; echo "the total is known"
    priority: 10
  - id: archive
    run: echo "archived"
    resources: {cpu: 500m, memory: 64Mi}
    pool: {name: reports, slots: 2}    # takes all slots, so it runs alone
    priority: -10
