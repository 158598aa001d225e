name: outputs-of-nothing
tasks:
  - id: start
    noop: true
  - id: route
    needs: start
    switch:
      - when: always()
        then: [end]
  - id: end
    env: {A: "${{ tasks.start.outputs.x }} ${{ tasks.route.state }}"}
    when: tasks["route"].outputs.y == "1"
    run: echo "$A"
  - {id: ask, http: "https://example.com", outputs: {count: "${{ response.json.n }}"}}
  - {id: slip, needs: ask, run: "true", env: {A: "${{ tasks.ask.outputs.cuont }}"}}
