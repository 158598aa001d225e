name: cycle
tasks:
  - {id: start, run: "true"}
  - {id: a, needs: [start, c], run: "true"}
  - id: b
    needs: a
    run: "true"
  - id: c
    needs:
      - start
      - b
    run: "true"
  - {id: end, needs: c, run: "true"}
