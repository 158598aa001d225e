name: cycle
tasks:
  - {id: a, needs: [a], run: "true"}
