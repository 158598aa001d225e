#> submit -p seconds=60
#> until alone running
#> submit serial-replace -p home={home}
#= run succeeded
#= alone succeeded
name: serial-replace
params: {home: "", seconds: 0}
concurrency: {limit: 1, on_conflict: replace}
tasks:
  - id: alone
    run: exec 9> "$HERE/lock"; flock -n 9; sleep "$LONG"
    env: {HERE: "${{ params.home }}", LONG: "${{ params.seconds }}"}
