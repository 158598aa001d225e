# A sub-workflow. The first task fails if it runs twice. The second fails without the file `gate`.
name: half
params: {home: ""}
env: {HERE: "${{ params.home }}"}
tasks:
  - {id: first, run: 'mkdir "$HERE/first"; echo rows=7 >> "$QUORATE_OUTPUT"'}
  - {id: second, needs: first, run: 'test -e "$HERE/gate"'}
outputs: {rows: "${{ tasks.first.outputs.rows }}"}
