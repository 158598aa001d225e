name: seen
params: {a: "${{ secrets.A }}"}
environment: ${{ secrets.A }}
secrets: [LD_PRELOAD, A-B]
tasks:
  - id: argv
    run: curl -H "${{ secrets.A }}"
  - id: changed
    env: {B: "${{ secrets.A | upper }}"}
    run: 'true'
  - id: looked_at
    when: secrets.A == "1"
    run: 'true'
  - id: twice
    env: {A: "1"}
    secrets: [A]
    run: 'true'
  - id: answered
    http: {url: "https://example.com/"}
    outputs: {a: "${{ secrets.A }}"}
  - id: asked
    approval: {message: "is it ${{ secrets.A }}?"}
outputs: {a: "${{ secrets.A }}"}
