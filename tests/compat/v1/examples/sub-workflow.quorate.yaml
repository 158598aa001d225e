# One workflow runs another, and goes on with what that puts out.
#
#     quorate apply -f examples/etl.quorate.yaml
#     quorate submit examples/sub-workflow.quorate.yaml --wait
#     quorate describe
#
# The other is a run of its own, which is cancelled, paused and resumed with this one. With
# `for_each` there is one for each item, here for each day.
name: sub-workflow
description: The revenue of some days, by the workflow etl.

params:
  days: [2026-11-22, 2026-11-23]
  minimum: 20

tasks:
  - id: day
    for_each: ${{ params.days }}
    workflow:
      name: etl
      params: {day: "${{ item }}", minimum: "${{ params.minimum }}"}
    env: {TZ: Europe/Paris} # for its tasks, unless they or it say otherwise; `runs_on` likewise
    retry: 1 # each try is a new run
    timeout: 10m

  - id: sum
    needs: day
    env:
      TOTALS: ${{ tasks.day.outputs | map(attribute="total") | join(" ") }}
    run: |
      echo "$TOTALS" | tr " " "\n" |
        awk '{ sum += $1 } END { printf "revenue of %d days: %.2f\n", NR, sum }'
