# Templates in the syntax of other tools.
name: foreign-templates
params: {day: x}
tasks:
  - id: a
    run: |
      load {{ ds }} {{ params.day }} {{ ti.xcom_pull("a") }} {{.Names}}
      load $[yyyyMMdd-1] $[add_months(yyyyMMdd,-1)] $[1+2]
      load ${system.biz.date} ${HOME} ${setValue(rows=7)}
    env: {DAY: "{{inputs.parameters.day}}"}
