#> until all running
#> touch gate
#= run succeeded
#= all succeeded
#= report succeeded
name: each-item
params: {home: ""}
env: {HERE: "${{ params.home }}"}
tasks:
  - id: all
    for_each: {items: [a, b, c, d], max_parallel: 2}
    env: {ITEM: "${{ item }}"}
    run: |
      mkdir "$HERE/$ITEM"
      until [ -e "$HERE/gate" ]; do sleep 0.05; done
      echo "item=$ITEM" >> "$QUORATE_OUTPUT"
  - id: report
    needs: all
    run: test "$ITEMS" = abcd
    env: {ITEMS: "${{ tasks.all.outputs | map(attribute='item') | join }}"}
