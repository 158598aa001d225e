# Every error is reported, regardless of other errors near it.
name: template-mistakes
params: {day: x, items: []}
tasks:
  - id: a
    run: |
      echo ${{ params.da y }}
      echo ${{ zz }} ${{ params.day && true }}
      echo ${{ params.day || 'x' }} ${{ ds | addDays(1) }}
    env:
      ONE: ${{ execution_date }} ${{ macros.ds_add(ds, 7) }} ${{ toJSON(params) }}
      TWO: ${{ run.logical_time | date("YYYY-MM-DD") }} ${{ ds | date("QQQ") }} ${{ run.state }}
      THREE: A${% if true %}${{ params.nope }}${% endif %}
      FOUR: "A${% if params.no %}yes${% endif %}"
  - id: each
    for_each: [1, 2]
    run: echo "::output q=1"
  - id: b
    needs: [a, each]
    when: "!tasks.a.outputs.ok"
    run: "true"
    env:
      ONE: ${{ tasks.each.outputs.q }}
      TWO: ${{ tasks.each.outputs[0].q }}
      THREE: ${{ tasks.each.outputs | map(attribute="q") | list }}
hooks:
  start: {run: "true", env: {STATE: "${{ run.state }}"}}
  finally: {run: "true", env: {STATE: "${{ run.state }}"}}
