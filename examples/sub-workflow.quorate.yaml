# Runs another workflow as a sub-workflow and uses its outputs.
#
#     quorate apply -f examples/etl.quorate.yaml
#     quorate submit examples/sub-workflow.quorate.yaml --wait
#     quorate describe
#
# A sub-workflow is a separate run that is cancelled, paused and resumed with its parent. With
# `for_each`, there is one child run per item, here one per day.
name: sub-workflow
description: Sums the revenue of several days using the etl workflow.

params:
  days: [2026-11-22, 2026-11-23]
  minimum: 20
timezone: Europe/Paris # the child has no zone of its own, so it takes this one

tasks:
  - id: day
    workflow:
      name: etl
      params: {day: "${{ item }}", minimum: "${{ params.minimum }}"}
    for_each: ${{ params.days }}
    env: {LANG: C.UTF-8} # a default for the child's tasks; `runs_on` works the same way
    retry: 1 # each attempt is a new run
    timeout: 10m

  - id: sum
    needs: day
    run: |
      echo "$TOTALS" | tr " " "\n" |
        awk '{ sum += $1 } END { printf "revenue of %d days: %.2f\n", NR, sum }'
    env:
      TOTALS: ${{ tasks.day.outputs | map(attribute="total") | join(" ") }}
