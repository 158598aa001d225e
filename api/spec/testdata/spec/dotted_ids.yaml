name: w
tasks:
  - {id: g.load, run: x, for_each: [1]}
  - {id: g.load.0, run: x}
  - {id: g.end, needs: g.load, run: x, when: tasks.g.load.state == "failed"}
