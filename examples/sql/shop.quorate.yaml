# Loads a day of orders into a database and queries the totals. See README.md.
#
#     quorate run examples/sql/shop.quorate.yaml -p shop=sqlite:/tmp/shop.db
name: shop
description: Loads orders into a database and queries the revenue.

params:
  shop: {type: string, description: The URL of a database.}
  day: {type: date, default: 2026-11-23}

env:
  SHOP: ${{ params.shop }}

tasks:
  # MySQL cannot roll back DDL, so the tables get a task of their own.
  - id: tables
    sql:
      connection: SHOP
      query: |
        create table if not exists orders (day date, country varchar(2), amount decimal(10, 2));
        create table if not exists ledger (day date, total decimal(10, 2));

  # Replaces the whole day in one transaction.
  - id: load
    needs: tables
    sql:
      connection: SHOP
      query: |
        delete from orders where day = :day;
        insert into orders values (:day, 'fr', 19.90), (:day, 'us', 64.50), (:day, 'de', 33.10);
      params: {day: "${{ params.day }}"}

  # The columns of a single-row result become outputs. The task fails if `expect` is false.
  - id: revenue
    needs: load
    sql:
      connection: SHOP
      query: select count(*) as orders, sum(amount) as total from orders where day = :day
      params: {day: "${{ params.day }}"}
      expect: response.rows[0].orders > 0

  # Takes effect once, even if the worker is lost after the commit but before it reports.
  - id: book
    needs: revenue
    sql:
      connection: SHOP
      query: insert into ledger values (:day, :total)
      params: {day: "${{ params.day }}", total: "${{ tasks.revenue.outputs.total }}"}
      once: true

  - id: report
    needs: book
    run: echo "$TOTAL euros"
    env: {TOTAL: "${{ tasks.revenue.outputs.total }}"}

outputs: {total: "${{ tasks.revenue.outputs.total }}"}
