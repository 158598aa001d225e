name: indentation
tasks:
  - id: a
    run: echo hi
   needs: b
