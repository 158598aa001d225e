name: twice
name: thrice
env: {A: 1, A: 2}
tasks:
  - id: a
    run: "true"
    script: "false"
    run: "true"
