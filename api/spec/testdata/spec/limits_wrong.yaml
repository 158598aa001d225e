name: limits
tasks:
  - {id: small, run: ./a, limits: {memory: 1Ki, cpu: 9m, pids: 0}}
  - {id: large, run: ./a, limits: {memory: 2000Ti, cpu: 10001, pids: 4194305}}
  - {id: no_unit, run: ./a, limits: {memory: 512, swap: 1Gi}}
  - {id: nested, run: ./a, resources: {limits: {memory: 1Gi}}}
  - {id: nothing, noop: true, limits: {pids: 5}}
