name: peers-hints
concurrencyPolicy: Forbid
inputs: {day: {type: string, default: monday}}
default_args: {retry_delay: 5m, owner: ann}
tasks:
  - {id: a, run: "true", retryStrategy: {limit: "3"}, working-directory: src}
  - {id: b, run: "true", strategy: {matrix: {os: [linux]}}, inputs: {a: 1}}
  - {id: c, run: "true", withParam: "[1, 2]", nodeSelector: {zone: eu}, continue_on: {failure: true}}
