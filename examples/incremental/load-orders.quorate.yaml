# Copies the new and changed orders to the warehouse. See README.md.
name: load-orders
description: Loads the orders that have changed since the last run.
schedule: 0 * * * *
timezone: Asia/Shanghai

tasks:
  - id: orders
    copy:
      from:
        connection: sqlite:/tmp/quorate-shop.db
        query: select * from orders
        cursor: changed
        overlap: 10m        # finds an order that commits up to 10 minutes late
      to:
        connection: sqlite:/tmp/quorate-warehouse.db
        table: orders
        create: true
        upsert: [id]
        dated_by: day       # a changed order makes the report of its day stale
