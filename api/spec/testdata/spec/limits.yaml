name: limits
defaults:
  limits: {memory: 1Gi, pids: 200}
tasks:
  - {id: inherits, run: ./a}
  - {id: replaces, run: ./b, limits: {cpu: 0.5}}
  - {id: removes, run: ./c, limits: {}}
  - {id: request, http: "https://example.com"}
  - {id: nothing, noop: true}
