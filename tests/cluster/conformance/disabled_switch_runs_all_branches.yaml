#= run succeeded
#= route skipped
#= a succeeded
#= b succeeded
name: forbidden-switch
tasks:
  - id: route
    disabled: true
    switch: [{when: "true", then: a}, {else: b}]
  - {id: a, run: sleep 0.2}
  - {id: b, run: sleep 0.2}
