order: sequencial
tasks:
  - {id: first, run: "true"}
  - {id: "", run: "true"}
  - {id: third, run: "true"}
