name: both
run: echo hi
tasks:
  - {id: a, run: "true"}
