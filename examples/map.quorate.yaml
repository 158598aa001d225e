# Runs a task for each item of a list that an upstream task outputs, two items at a time.
#
#     quorate submit examples/map.quorate.yaml --wait
#     quorate logs @last 'report[1]'
#
# The outputs of the items are collected in a list.
name: map
description: A report for each region that has orders.

tasks:
  - id: find
    run: |
      # In practice, query a database or list a bucket. Write the list as JSON.
      echo 'regions=["de", "fr", "us"]' >> "$QUORATE_OUTPUT"

  - id: report
    needs: find
    run: |
      echo "report on $REGION"
      echo "rows=$(( (NUMBER + 1) * 10 ))" >> "$QUORATE_OUTPUT"
    for_each: {items: "${{ tasks.find.outputs.regions }}", as: region, max_parallel: 2}
    env:
      REGION: ${{ region }}
      NUMBER: ${{ index }}
    retry: 2 # each item is retried separately

  - id: total
    needs: report
    run: echo "$ROWS = $(( ROWS )) rows"
    env:
      ROWS: ${{ tasks.report.outputs | map(attribute="rows") | join(" + ") }}
