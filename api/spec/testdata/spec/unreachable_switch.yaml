# Two branches of one switch can never both succeed.
tasks:
  - {id: choose, switch: [{when: "true", then: left}, {else: right}]}
  - {id: left, run: "true"}
  - {id: right, run: "true"}
  - {id: both, needs: [left, right], run: "true"}
