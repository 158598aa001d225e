# A workflow that uses every feature. Any warnings are in `complete.out`.
name: daily-sales
description: Load, check and publish yesterday's sales.
labels: {team: data, tier: gold}
schedule:
  - cron: "0 30 2 * * *"
    timezone: Europe/Paris
    dialect: posix
    jitter: 30s
    calendar: business-days
catchup: {mode: last, window: 2d}
concurrency: {limit: 1, on_conflict: queue, key: "${{ params.region }}"}
deadline: 2h
timeout: 4h
params:
  region: {type: string, enum: [eu, us], default: eu}
  day: {type: date, default: "${{ run.logical_time | date }}"}
  regions: [fr, de, it]
env: {LOG_LEVEL: info}
secrets: [PG_URL, SLACK_TOKEN]
defaults:
  retry: {limit: 2, delay: 10s, backoff: 2, max_delay: 5m, jitter: 0.2}
  runs_on: {zone: eu}
tasks:
  - id: extract
    run: |
      ./extract.sh --day "$DAY" > out.csv
      echo "rows=$(wc -l < out.csv)" >> "$QUORATE_OUTPUT"
    env: {DAY: "${{ params.day }}"}
    artifacts: [out.csv]
    timeout: 20m
    retry: {limit: 5, delay: 30s, backoff: 2, on: [exit:75, timeout, worker_lost]}
  - id: rates
    http: {method: GET, url: "https://api.example.com/rates?d=${{ params.day }}", expect: {status: [200]}, timeout: 10s}
    outputs: {eur: "${{ response.json.eur }}"}
  - id: check
    needs: [extract, rates]
    shell: python
    run: |
      import json, os
      print("::output ok=true")
  - id: route
    needs: check
    switch:
      - when: tasks.extract.outputs.rows | int > 1000000
        then: [load_big]
      - when: tasks.extract.outputs.rows | int > 0
        then: [load]
      - else: [empty_notice]
  - id: load
    sql: {connection: PG_URL, query: "call load_sales(:day, :region)", params: {day: "${{ params.day }}", region: "${{ params.region }}"}}
  - id: load_big
    workflow: {name: bulk-load, version: latest, params: {day: "${{ params.day }}"}, wait: true}
    runs_on: {gpu: "false", disk: ssd}
  - id: empty_notice
    env: {DAY: "${{ params.day }}"}
    run: echo "no rows for $DAY"
  - id: per_region
    needs: [load, load_big]
    trigger_rule: one_success
    for_each: {items: "${{ params.regions }}", as: item, max_parallel: 2, fail_fast: false}
    env: {REGION: "${{ item }}"}
    run: ./report.sh "$REGION"
    pool: reports
  - id: sign_off
    needs: per_region
    approval: {message: "Publish ${{ params.day }}?", approvers: [group:finance], timeout: 24h, on_timeout: reject, inputs: {comment: string}}
  - id: publish
    needs: sign_off
    when: params.region == "eu" and tasks.sign_off.outputs.comment != "hold"
    docker: {image: "registry.local/publish:1", command: ["publish", "${{ params.day }}"]}
    resources: {cpu: 500m, memory: 512Mi}
  - id: wait_dw
    needs: publish
    wait: {workflow: dw-refresh, logical_time: same_day, state: succeeded, poll: 1m, timeout: 3h}
hooks:
  failure: {run: ./cleanup.sh}
alerts:
  - {when: [failure, timeout, deadline], to: [slack-data, mail-oncall]}
outputs: {rows: "${{ tasks.extract.outputs.rows }}"}
