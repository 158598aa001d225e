tasks:
  - {id: alone, run: "true", trigger_rule: one_failed}
  - {id: fine, needs: alone, run: "true", trigger_rule: one_failed}
  - {id: off, run: "true", disabled: true}
  - {id: nothing, noop: true}
  - {id: never, needs: [off, nothing], run: "true", trigger_rule: one_failed}
  - {id: perhaps, needs: [off, fine], run: "true", trigger_rule: one_failed}
