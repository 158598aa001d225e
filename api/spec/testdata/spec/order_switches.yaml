# The task after nested switches starts when all the chosen branches have finished.
name: order-switches
order: sequential
tasks:
  - {id: choose, switch: [{when: "true", then: again}, {else: right}]}
  - {id: again, switch: [{when: "true", then: up}, {else: down}]}
  - {id: up, run: "true"}
  - {id: down, run: "true"}
  - {id: right, run: "true"}
  - {id: joined, run: "true"}

  - {id: other, needs: joined, switch: [{when: "true", then: left}, {else: on}]}
  - {id: left, run: "true"}
  - {id: on, switch: [{when: "true", then: far}, {else: near}]}
  - {id: far, run: "true"}
  - {id: near, run: "true"}
  - {id: last, run: "true"}
