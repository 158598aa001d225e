# A data quality gate. Invalid rows are set aside, and a file with too many of them is not
# published.
#
#     quorate run examples/quality.quorate.yaml -p bad_max=0
name: quality
description: Validates a day of orders before publishing it.

params:
  bad_max: {type: int, default: 2, min: 0, description: Maximum number of invalid rows.}

tasks:
  - id: check
    run: |
      # In practice, the rows come from a file or a database.
      printf '%s\n' 1001,fr,19.90 1002,,5.00 1003,fr,-1 1004,us,64.50 1005,de,33.10 > orders.csv
      awk -F, '$2 == "" || $3 <= 0' orders.csv > rejected.csv
      awk -F, '$2 != "" && $3 > 0' orders.csv > good.csv
      {
        echo "good=$(wc -l < good.csv)"
        echo "bad=$(wc -l < rejected.csv)"
        echo "rows<<END"; cat good.csv; echo END
      } >> "$QUORATE_OUTPUT"
    artifacts: [rejected.csv]

  - id: gate
    needs: check
    switch:
      - when: tasks.check.outputs.bad | int <= params.bad_max
        then: publish
      - else: quarantine

  - id: publish
    run: echo "$ROWS" | awk -F, '{ sum += $3 } END { printf "published %d rows, %.2f in all\n", NR, sum }'
    env: {ROWS: "${{ tasks.check.outputs.rows }}"}

  - id: quarantine
    run: |
      echo "$BAD rows are wrong: see rejected.csv"
      exit 1
    env: {BAD: "${{ tasks.check.outputs.bad }}"}

outputs: {good: "${{ tasks.check.outputs.good }}", bad: "${{ tasks.check.outputs.bad }}"}
