# A task without `needs` depends on the previous task.
name: in-order
order: sequential
tasks:
  - {id: first, run: "true"}
  - {id: second, run: "true"}
  - {id: aside, needs: [], run: "true"}
  - {id: after_aside, run: "true"}
  - {id: last, needs: [second, after_aside], run: "true"}
