# Each cycle is reported with its path and every dependency in it.
tasks:
  - {id: a, needs: b, run: "true"}
  - id: b
    needs: [a]
    run: "true"
  - {id: c, needs: [a, d], run: "true"}
  - {id: d, needs: e, run: "true"}
  - {id: e, needs: c, run: "true"}
