name: misplaced
shell: sh
artifacts: [x]
needs: a
tasks:
  - {id: a, run: "true"}
