namespace: sales::eu
targets:
  dev: {namespace: sales, schedules: never, vars: {stage: dev}}
  prod: {namespace: sales, variables: {stage: }}
  test: sales-test
  mine: {namespace: "${{ user }}", default: true}
  blank: {namespace: , schedules: }
