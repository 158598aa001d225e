#= run succeeded
#= first skipped
#= second succeeded
#= third skipped
#= fourth succeeded
#= last skipped
name: forbidden
tasks:
  - {id: first, disabled: true, run: exit 1}
  - {id: second, needs: first, run: sleep 0.2}
  - {id: third, needs: second, disabled: true, run: exit 1}
  - {id: fourth, needs: third, run: sleep 0.2}
  - {id: last, needs: fourth, disabled: true, run: exit 1}
