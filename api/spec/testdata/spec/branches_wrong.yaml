name: branches_wrong
tasks:
  - {id: a, run: "true", noop: true}
  - {id: b, noop: true, retry: 3, timeout: 1m}
  - {id: c, disabled: maybe, run: "true", when: "params.nothing >"}
  - id: s
    switch:
      - else: [a]
      - {when: tasks.z.state == "failed", then: [a, zz]}
      - {then: [b]}
      - {when: tasks.b.state == "failed"}
      - {if: "true", than: b}
  - {id: t, switch: []}
  - {id: u, switch: {when: "true"}}
  - {id: v, switch: [{when: "true", then: w}]}
  - {id: w, trigger_rule: always, run: "true"}
  - {id: x, switch: [{when: "true", then: y}], needs: y}
  - {id: y, run: "true"}
