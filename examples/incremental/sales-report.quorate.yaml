# Sums the orders of the day before, and does so again if one of them changes. See README.md.
name: sales-report
description: Sums the orders of the day before.
schedule: 0 2 * * *
timezone: Asia/Shanghai
repair_stale: true

tasks:
  # The window also declares which rows this run reads.
  - id: loaded
    wait: {workflow: load-orders, logical_time: yesterday, timeout: 6h}

  - id: sum
    needs: loaded
    sql:
      connection: sqlite:/tmp/quorate-warehouse.db
      query: |
        create table if not exists sales (day date primary key, total integer);
        replace into sales select :day, coalesce(sum(amount), 0) from orders where day = :day;
        select total from sales where day = :day;
      params: {day: "${{ ds | add_days(-1) }}"}

outputs: {total: "${{ tasks.sum.outputs.total }}"}
