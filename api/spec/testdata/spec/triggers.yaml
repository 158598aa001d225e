name: orders
params:
  id: {type: int}
  why: {type: string, default: none}
triggers:
  - webhook: ORDERS_HOOK
    params: {id: "${{ event.body.order.id }}"}
  - {name: etl, workflow: etl, state: failed, params: {id: 1, why: "${{ event.run }} ${{ event.outputs.rows }}"}}
  - {name: inbox, file: {path: /data/in/*.csv, unchanged_for: 5s}, poll: 10s, params: {id: 2}}
run: echo
