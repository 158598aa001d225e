# Tasks that start child runs: sub-workflows and `for_each`.
params:
  regions: [eu, us]
  day: 2026-11-20
tasks:
  - id: plain
    workflow: bulk-load
  - id: whole
    workflow:
      name: bulk-load
      version: 3
      params: {day: "${{ params.day }}", options: {dry: false, regions: "${{ params.regions }}"}}
      wait: false
    retry: {limit: 2, on: [timeout]}
    timeout: 1h
    deadline: 30m
  - id: each
    for_each: [1, a, {b: "${{ params.day }}"}]
    env: {ITEM: "${{ item }}", INDEX: "${{ index }}"}
    run: echo "$ITEM"
  - id: region
    needs: each
    for_each: {items: "${{ params.regions }}", as: region, max_parallel: 2, fail_fast: true}
    workflow: {name: load, params: {region: "${{ region }}", rows: "${{ tasks.each.outputs[0].rows }}"}}
  - id: ping
    for_each: "${{ tasks.region.outputs }}"
    needs: region
    http: "https://api.example.com/${{ item.id }}"
