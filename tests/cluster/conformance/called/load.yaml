# A sub-workflow. Each task fails if it runs twice.
name: called
params: {home: ""}
env: {HERE: "${{ params.home }}"}
tasks:
  - {id: first, run: 'mkdir "$HERE/first"; echo rows=7 >> "$QUORATE_OUTPUT"'}
  - id: second
    needs: first
    run: mkdir "$HERE/second"; until [ -e "$HERE/gate" ]; do sleep 0.05; done
outputs: {rows: "${{ tasks.first.outputs.rows }}"}
