name: daily-sales
description: Load, check and publish.
labels: {team: data, tier: 1}
params:
  region: eu
  retries: 3
  ratio: 0.5
  dry: false
  regions: [fr, de]
  version: {type: string, default: 1.10, description: Kept as it is written.}
  lockfile: {type: string, required: true}
  day: {type: string}
  options: {type: map, default: {a: 1, b: [true, null]}}
vars: {zone: eu, days: [1, 2]}
environment: base
env: {LOG_LEVEL: info, PORT: 8080, VERSION: 1.10, EMPTY:, REGION: "${{ params.region }}"}
timeout: 4h
defaults:
  retry: {limit: 2, delay: 10s, backoff: 1.5, max_delay: 5m}
  timeout: PT20M
  runs_on: {zone: eu}
  shell: sh
  on_lost: fail
tasks:
  - id: extract
    name: Extract everything
    run: |
      ./extract --region "$REGION" > out.csv
      echo "rows=$(wc -l < out.csv)" >> "$QUORATE_OUTPUT"
    artifacts: [out.csv, logs/extract.log]
    shell: bash
    retry: 5
    timeout: 1h 30m
  - id: rates
    on_lost: hold
    environment: prod-${{ params.region }}
    env: {ZONE: "${{ vars.zone }}"}
    run: ./rates
    runs_on: {gpu: "true", disk: ssd}
    shell: [bash, -e]
  - id: check-it
    needs: [rates, extract]
    trigger_rule: none_failed
    env:
      ROWS: ${{ tasks.extract.outputs.rows | int + 1 }}
      STATE: ${{ tasks["rates"].state }}
    shell: python
    run: |
      import os
      print(os.environ["ROWS"])
  - id: publish
    needs: check-it
    env: {ROWS: "${{ tasks.extract.outputs.rows }}", RUN: "${{ run.id }} of ${{ workflow.name }}"}
    run: ./publish
outputs:
  rows: ${{ tasks.extract.outputs.rows }}
