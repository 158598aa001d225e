#> submit serial-wait -p home={home}
#= run succeeded
#= alone succeeded
name: serial-wait
params: {home: ""}
concurrency: 1
tasks:
  - id: alone
    run: exec 9> "$HERE/lock"; flock -n 9; sleep 0.5
    env: {HERE: "${{ params.home }}"}
