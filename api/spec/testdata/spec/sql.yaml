name: warehouse
params: {day: 2026-11-23}
env: {WAREHOUSE: "postgres://loader@db/sales"}
tasks:
  - id: load
    sql:
      connection: WAREHOUSE
      query: |
        -- A day as a whole: what was there of it goes.
        delete from sales where day = :day;
        insert into sales select * from staged where day = :day and note <> 'a; b :c';
      params: {day: "${{ params.day }}", limit: 5}
      expect: response.affected > 0
    outputs: {rows: "${{ response.affected }}"}
  - id: trigger
    sql:
      connection: "sqlite:${{ params.day }}.db"
      query: ["create trigger t after insert on a begin delete from b; delete from c; end;", "select 1"]
      transaction: false
      once: true
hooks:
  failure: {sql: {connection: WAREHOUSE, query: "insert into failures values (:quorate_idempotency_key)"}}
