# Dagu and Argo aliases that the other fixtures do not cover.
name: aliases
tasks:
  - {id: a, run: "true", worker_selector: {zone: eu}}
  - {id: b, dependencies: a, call: other}
  - {id: c, needs: a, parallel: [1, 2], run: "true"}
  - {id: d, needs: a, withItems: [x, y], run: "true"}
handler_on:
  init: {run: "true"}
  abort: {run: "true"}
  exit: {run: "true"}
