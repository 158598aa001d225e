# Simulates the application that writes to the shop's database. See README.md.
name: place-order
description: Adds an order to the shop.

params:
  day: {type: date, default: 2026-03-01}
  amount: 10

tasks:
  - id: insert
    sql:
      connection: sqlite:/tmp/quorate-shop.db
      query: |
        create table if not exists orders (id integer primary key, day date, amount integer, changed datetime);
        insert into orders (day, amount, changed) values (:day, :amount, strftime('%Y-%m-%dT%H:%M:%SZ'));
      params: {day: "${{ params.day }}", amount: "${{ params.amount }}"}
      once: true
