# A task for each item of a list that another one finds, two at a time.
#
#     quorate submit examples/map.quorate.yaml --wait
#     quorate logs @last 'report[1]'
#
# What they put out is a list again.
name: map
description: A report for each region that has orders.

tasks:
  - id: find
    run: |
      # Yours would ask a database, or list a bucket. A list is written as JSON.
      echo 'regions=["de", "fr", "us"]' >> "$QUORATE_OUTPUT"

  - id: report
    needs: find
    for_each: {items: "${{ tasks.find.outputs.regions }}", as: region, max_parallel: 2}
    env:
      REGION: ${{ region }}
      NUMBER: ${{ index }}
    retry: 2 # of each by itself
    run: |
      echo "report on $REGION"
      echo "rows=$(( (NUMBER + 1) * 10 ))" >> "$QUORATE_OUTPUT"

  - id: total
    needs: report
    env:
      ROWS: ${{ tasks.report.outputs | map(attribute="rows") | join(" + ") }}
    run: echo "$ROWS = $(( ROWS )) rows"
