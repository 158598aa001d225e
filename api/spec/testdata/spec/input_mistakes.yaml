hooks:
  start: {inputs: extract, run: "true"}
tasks:
  - {id: extract, run: "true", artifacts: [orders.csv]}
  - {id: quiet, run: "true"}
  - {id: apart, inputs: [extract], run: "true"}
  - id: load
    needs: [extract, quiet]
    inputs:
      - extrakt
      - orders.csv
      - quiet
      - load
      - extract
      - extract
      - {task: extract, path: order.csv}
      - {task: extract, path: "*.csv", to: ../up}
      - {path: orders.csv}
    run: "true"
  - {id: argo, inputs: {parameters: [day]}, run: "true"}
