# Finds the countries with the most time zones, from the tables of the tz database. See README.md.
#
#     quorate run examples/project/etl.quorate.yaml
name: time-zones
description: Counts the time zones of each country and loads the counts into a database.

params:
  warehouse: {type: string, default: "sqlite::memory:", description: URL of a SQLite database}
  python: {type: bool, default: false, description: also run the Python task}
files: [data/, scripts/, sql/, requirements.txt]

tasks:
  - id: extract
    run: scripts/extract.sh data/zone1970.tab > zones.tsv
    artifacts: [zones.tsv]

  - id: count
    needs: extract
    inputs: [extract] # zones.tsv appears in the working directory
    run: scripts/count.sh data/iso3166.tab zones.tsv > countries.tsv
    artifacts: [countries.tsv]

  - id: load
    needs: count
    sql:
      connection: WAREHOUSE
      file: sql/load.sql
      params: {counts: "${{ tasks.count.outputs.counts }}"}
      expect: response.rows[0].countries > 0
    env: {WAREHOUSE: "${{ params.warehouse }}"}

  - id: report
    needs: [count, load]
    inputs: [count]
    run: scripts/report.sh countries.tsv | tee report.md
    env:
      COUNTRIES: ${{ tasks.load.outputs.countries }}
      SEVERAL: ${{ tasks.load.outputs.several }}
    artifacts: [report.md]

  # Optional, because it needs Python 3.9 with venv or uv, and a package index on the first run.
  - id: offsets
    needs: extract
    when: params.python
    inputs: [extract]
    run: python scripts/offsets.py zones.tsv "$DAY" > offsets.csv
    python: {requirements: requirements.txt}
    env: {DAY: "${{ ds }}"}
    artifacts: [offsets.csv]
