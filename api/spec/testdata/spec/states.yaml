name: states
tasks:
  - {id: a, run: "true"}
  - id: b
    needs: a
    when: tasks.a.state == 'success'
    run: echo ${{ "well" if tasks.a.state in ["succeeded", "sucseeded"] else "badly" }}
  - {id: c, needs: a, when: "'ok' != tasks['a'].state", noop: true}
  - {id: d, needs: a, when: "tasks.a.state == 'failed' or tasks.a.outputs.v > 10", trigger_rule: all_done, noop: true}
