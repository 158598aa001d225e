# Conditions in the syntax of other tools. Each error suggests the Quorate equivalent.
name: conditions-of-others
params: {n: 3, region: eu, days: [mon, tue], day: {type: date, default: 2026-02-28}, ok: true}
tasks:
  - {id: flip, run: "true"}
  - {id: argo, needs: flip, when: "{{tasks.flip.outputs.result}} == heads", noop: true}
  - {id: github, needs: flip, when: "${{ tasks.flip.outputs.result }} == heads", noop: true}
  - {id: shell, when: $REGION == eu-west, noop: true}
  - {id: one_sign, when: params.region = eu, noop: true}
  - {id: no_quotes, when: params.region == eu-west, noop: true}
  - {id: number, when: params.n, noop: true}
  - {id: list, when: "${{ params.days }}", noop: true}
  - {id: day, switch: [{when: params.day, then: number}]}
  - {id: fine, when: params.ok, noop: true}
  - {id: items, for_each: [a, b], when: item != "b", run: "true"}
  - {id: result, needs: flip, when: needs.flip.result == 'success', noop: true}
  - {id: depends, depends: "flip && shell.Failed", noop: true}
  - {id: depends_on_one, depends: flip.Succeeded, noop: true}
