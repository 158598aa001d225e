#> until load failed
#> mark-success @last load
#= run succeeded
#= load succeeded
#= use succeeded
#= long succeeded
name: done-inside
params: {home: ""}
env: {HERE: "${{ params.home }}"}
tasks:
  - {id: load, run: exit 1}
  - {id: use, needs: load, run: 'touch "$HERE/used"'}
  - {id: long, run: 'until [ -e "$HERE/used" ]; do sleep 0.05; done'}
