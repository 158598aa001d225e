# A switch that selects itself and a duplicate task ID are rejected, without a hang.
name: order-switches-astray
order: sequential
tasks:
  - {id: a, switch: [{when: "true", then: a}]}
  - {id: a, run: "true"}
  - {id: b, run: "true"}
