name: flow
params: {day: x}
tasks:
  - {id: a, run: "true", env: {DAY: ${{ params.day }}}}
