# A day of orders into a database, and the figures out of it: see README.md.
#
#     quorate run examples/sql/shop.quorate.yaml -p shop=sqlite:/tmp/shop.db
name: shop
description: Orders into a database, and revenue out of it.

params:
  shop: {type: string, description: The URL of a database.}
  day: {type: date, default: 2026-11-23}

env:
  SHOP: ${{ params.shop }}

tasks:
  - id: load
    sql:
      connection: SHOP
      query: |
        create table if not exists orders (day date, country varchar(2), amount decimal(10, 2));
        delete from orders where day = :day;
        insert into orders values (:day, 'fr', 19.90), (:day, 'us', 64.50), (:day, 'de', 33.10);
      params: {day: "${{ params.day }}"}

  # One row: its columns are the outputs. Where the condition does not hold, the task has failed.
  - id: revenue
    needs: load
    sql:
      connection: SHOP
      query: select count(*) as orders, sum(amount) as total from orders where day = :day
      params: {day: "${{ params.day }}"}
      expect: response.rows[0].orders > 0

  # Done once, even if the worker is lost between the commit and the report.
  - id: book
    needs: revenue
    sql:
      connection: SHOP
      once: true
      query: |
        create table if not exists ledger (day date, total decimal(10, 2));
        insert into ledger values (:day, :total)
      params: {day: "${{ params.day }}", total: "${{ tasks.revenue.outputs.total }}"}

  - id: report
    needs: book
    env: {TOTAL: "${{ tasks.revenue.outputs.total }}"}
    run: echo "$TOTAL euros"

outputs: {total: "${{ tasks.revenue.outputs.total }}"}
