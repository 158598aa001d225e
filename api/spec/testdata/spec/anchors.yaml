name: anchors
tasks:
  - id: a
    env: &shared {A: "1", B: two}
    run: &script |
      echo hi
  - {id: b, env: *shared, run: *script, needs: [a]}
