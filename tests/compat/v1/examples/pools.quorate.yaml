# Reports share a database that stands two of them at a time, whichever workflow they are of. Make the
# pool first: quorate pool set reports 2
#
# The total is wanted soonest, so it comes first when a slot is free. `quorate pool get reports` tells
# who has the slots, `quorate ls tasks @last` what the others wait for.
name: pools
defaults: {pool: reports}
tasks:
  - id: customers
    run: sleep 0.3; echo "customers are counted"
  - id: orders
    run: sleep 0.3; echo "orders are counted"
  - id: total
    priority: 10
    run: sleep 0.3; echo "the total is known"
  - id: archive
    pool: {name: reports, slots: 2}    # nothing else may read meanwhile
    priority: -10
    resources: {cpu: 500m, memory: 64Mi}
    run: echo "archived"
