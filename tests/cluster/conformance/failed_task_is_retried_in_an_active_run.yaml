#> until load failed
#> touch gate
#> retry @last load
#= run succeeded
#= load succeeded
#= use succeeded
#= long succeeded
name: retry-inside
params: {home: ""}
env: {HERE: "${{ params.home }}"}
tasks:
  - {id: load, run: 'test -e "$HERE/gate"'}
  - {id: use, needs: load, run: 'touch "$HERE/used"'}
  - {id: long, run: 'until [ -e "$HERE/used" ]; do sleep 0.05; done'}
