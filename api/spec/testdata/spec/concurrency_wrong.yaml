name: load
concurrency:
  limit: 0
  on_conflict: wait
  key: ${{ tasks.main.outputs.n }}-${{ workflow.version }}
  cancel-in-progress: true
run: ./load
