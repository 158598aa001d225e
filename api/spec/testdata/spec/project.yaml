name: Daily-ETL
files: [./scripts/, "sql/*.sql"]
python: {requirements: requirements.txt}
workdir: scripts/
path: [bin, /opt/tool/bin]
hooks:
  finally: {inputs: extract, run: ./report.sh}
tasks:
  - {id: extract, run: python extract.py, artifacts: [out/*.csv]}
  - {id: child, workflow: other}
  - {id: check, needs: [extract, child], noop: true}
  - id: clean
    needs: check
    inputs: [child, {task: extract, path: out/orders.csv, to: .}]
    run: ./clean.sh
    python: {requirements: clean.txt}
    workdir: .
    user: etl
    path: tools
  - {id: load, needs: clean, sql: {connection: WAREHOUSE, file: sql/load.sql, params: {day: 1}}}
