# Extract, transform, load: computes revenue by country from one day of orders.
#
#     quorate run examples/etl.quorate.yaml -p minimum=20
#
# Shows parameters, environment variables, outputs passed between tasks, retries and an artifact.
name: etl
description: Revenue by country, from a day of orders.
labels: {team: sales}

params:
  day: 2026-11-23
  minimum: {type: float, default: 10, description: Minimum order amount to include.}

env:
  DAY: ${{ params.day }}
  LC_ALL: C

defaults:
  retry: {limit: 3, delay: 1s, backoff: 2} # after 1 s, 2 s and 4 s
  timeout: 1m

tasks:
  # Two sources that run in parallel. In practice, these would be a database and an HTTP call.
  - id: orders
    run: |
      cat > orders.csv <<EOF
      1001,fr,19.90
      1002,de,5.00
      1003,fr,120.00
      1004,us,64.50
      1005,de,33.10
      1006,us,9.99
      1007,fr,12.00
      EOF
      echo "orders of $DAY: $(wc -l < orders.csv)"
      # Downstream tasks can read the outputs written to $QUORATE_OUTPUT, as `name=value` or, as
      # here, multi-line values. The limit is 64 KiB; use artifacts for more.
      { echo "csv<<END"; cat orders.csv; echo END; } >> "$QUORATE_OUTPUT"

  - id: countries
    run: |
      cat >> "$QUORATE_OUTPUT" <<EOF
      names<<END
      de Germany
      fr France
      us United_States
      END
      EOF

  - id: transform
    needs: orders
    run: |
      echo "$ORDERS" | awk -F, -v minimum="$MINIMUM" '
        $3 >= minimum { orders[$2]++; revenue[$2] += $3 }
        END { for (land in orders) printf "%s %d %.2f\n", land, orders[land], revenue[land] }
      ' | sort > revenue
      cat revenue
      { echo "revenue<<END"; cat revenue; echo END; } >> "$QUORATE_OUTPUT"
    env: # pass data in the environment, not in the script, to prevent injection
      ORDERS: ${{ tasks.orders.outputs.csv }}
      MINIMUM: ${{ params.minimum }}

  - id: check
    name: Check that the totals match
    needs: [orders, transform]
    run: |
      total() { awk '{ sum += $3 } END { printf "%.2f", sum }'; }
      wanted=$(echo "$ORDERS" | tr , ' ' | awk -v minimum="$MINIMUM" '$3 >= minimum' | total)
      found=$(echo "$REVENUE" | total)
      echo "orders: $wanted, by country: $found"
      [ "$wanted" = "$found" ]
      echo "total=$found" >> "$QUORATE_OUTPUT"
    env:
      ORDERS: ${{ tasks.orders.outputs.csv }}
      REVENUE: ${{ tasks.transform.outputs.revenue }}
      MINIMUM: ${{ params.minimum }}

  - id: load
    needs: [transform, countries, check]
    run: |
      {
        echo "day,country,orders,revenue"
        join <(echo "$COUNTRIES") <(echo "$REVENUE") |
          awk -v OFS=, -v day="$DAY" '{ gsub("_", " ", $2); print day, $2, $3, $4 }'
      } | tee revenue.csv
    env:
      REVENUE: ${{ tasks.transform.outputs.revenue }}
      COUNTRIES: ${{ tasks.countries.outputs.names }}
    artifacts: [revenue.csv]

outputs:
  total: ${{ tasks.check.outputs.total }}
