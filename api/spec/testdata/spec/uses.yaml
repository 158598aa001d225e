params:
  threads: 4
tasks:
  - id: models
    uses: dbt
    with:
      select: [orders+]
      threads: ${{ params.threads }}
      vars: {version: 1.10, rows: 3}
hooks:
  finally:
    uses: clean-up
    with: {day: "${{ ds }}"}
