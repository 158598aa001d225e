name: colon
tasks:
  - id: a
    run: echo note: this is not a mapping
