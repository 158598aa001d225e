name: merge
tasks:
  - &base {id: a, run: "true"}
  - {<<: *base, id: b}
