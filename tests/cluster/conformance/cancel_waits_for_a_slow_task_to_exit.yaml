#> until ready succeeded
#> cancel @last
#> middle
#= run cancelled
#= slow cancelled
#= ready succeeded
name: stop-slowly
params: {home: ""}
env: {HERE: "${{ params.home }}"}
tasks:
  - id: slow
    run: |
      trap 'sleep 6; exit 1' TERM
      touch "$HERE/set"
      sleep 60 &
      wait
  - {id: ready, run: 'until [ -e "$HERE/set" ]; do sleep 0.05; done'}
