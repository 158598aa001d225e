name: templates
params: {region: eu}
env:
  ALL: ${{ tasks.a.outputs.x }}
  ZONE: ${{ params.regoin }}
tasks:
  - id: a
    run: |
      echo one
      echo ${{ params.region }} ${#region}
      echo ${{ params.day }}
      echo ${{ b.c }}
  - id: b
    run: echo "$X"
    env:
      X: ${{ tasks.a.outputs.x }}
      Y: ${{ tasks.zebra.outputs.x }}
      Z: ${{ tasks.c.exitcode }}
  - id: my-task
    needs: a
    run: |
      echo one

      echo ${{ params. }}
  - id: c
    needs: my-task
    env:
      A: ${{ tasks.a.outputs.x }} ${{ tasks.my-task.outputs.x }}
      B: ${{ tasks["my-task"].outputs.x }} ${{ tasks['nope'].state }}
      C: ${{ run.logicaltime }} ${{ workflow.nam }}
      D: "${{ range(3) | join(',') | shellquote }}"
      E: "${{ params[\"day\"] }}"
    run: echo ${{ tasks.a.outputs.x }} ${{ tasks.a.state }}
outputs:
  good: ${{ tasks.c.outputs.x }}
  bad: ${{ tasks.d.outputs.x }}
  open: "${{ tasks.c.outputs.x"
