name: warehouse
params: {day: 2026-11-23}
tasks:
  - id: a
    sql: {query: select 1}
  - id: b
    sql: {connection: "postgres://loader:secret@db/sales", query: "select ${{ params.day }}"}
  - id: c
    sql: {connection: DB, query: "select :dya, 'open", params: {day: 1}}
  - id: d
    sql: {connection: DB, query: "select :dya", params: {day: 1}, expect: params.day > 1}
  - id: e
    sql: {connection: DB, query: "-- nothing", once: maybe}
  - id: f
    sql:
  - id: g
    sql: {connection: DB, query: "select 1"}
    shell: bash
sql: {}
