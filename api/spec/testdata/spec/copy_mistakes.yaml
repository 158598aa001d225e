name: copy-mistakes
tasks:
  - id: half
    copy: {from: {csv: a.csv}}
  - id: files
    copy: {from: {csv: a.csv}, to: {csv: "../*.csv", replace: true}, once: true}
  - id: script
    copy:
      from: {connection: "postgres://etl:hush@db/shop", query: "select 1; select :a", decimal: comma}
      to: {connection: B, table: t, replace: "day = '${{ ds }}'"}
      params: {unused: 1}
  - id: nameless
    copy:
      from: {csv: a.csv, header: false}
      to: {connection: B, table: t, replace: delete from t, mode: append}
  - id: blank
    copy: {from: {connection: A, table: t}, to: {connection: B, table: t, replace: ""}}
