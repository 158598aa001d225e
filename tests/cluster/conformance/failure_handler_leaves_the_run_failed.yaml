#= run failed
#= load failed
#= publish upstream_failed
#= tell succeeded
#= clean succeeded
#= celebrate upstream_failed
name: notice-of-failure
tasks:
  - {id: load, run: sleep 0.2; exit 3}
  - {id: publish, needs: load, run: sleep 0.2}
  - {id: tell, needs: publish, if: failure(), run: sleep 0.2}
  - {id: clean, needs: [load, publish], if: always(), run: sleep 0.2}
  - {id: celebrate, needs: publish, if: success(), run: sleep 0.2}
