#= run succeeded
#= load succeeded
#= publish skipped
#= announce skipped
#= archive succeeded
name: when
params: {region: eu}
tasks:
  - {id: load, run: sleep 0.2}
  - {id: publish, needs: load, when: params.region == "us", run: exit 1}
  - {id: announce, needs: publish, run: exit 1}
  - {id: archive, needs: [load, publish], trigger_rule: none_failed, when: success(), run: sleep 0.2}
