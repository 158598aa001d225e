name: later
schedule: {cron: "0 2 * * *"}
concurrency: {limit: 1}
tasks:
  - id: rates
    http: {method: GET, url: "https://example.com"}
  - id: route
    switch:
      - when: "true"
        then: [a]
  - id: a
    if: always()
    retry: {limit: 1, jitter: 0.2}
    trigger_rule: none_failed_min_one_success
    run: echo "$A"
    env: {B: "${{ env.A }}"}
    artifacts: ["out/*.csv"]
