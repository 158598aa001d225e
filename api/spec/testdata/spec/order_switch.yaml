# The task after the branches of a switch starts when the chosen branch has finished.
name: order-switch
order: sequential
tasks:
  - {id: first, run: "true"}
  - {id: choose, switch: [{when: "true", then: left}, {else: right}]}
  - {id: left, run: "true"}
  - {id: left_too, run: "true"}
  - {id: right, run: "true"}
  - {id: joined, run: "true"}
  - {id: last, run: "true"}
