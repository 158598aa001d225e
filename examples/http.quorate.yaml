# Fetches exchange rates from an HTTP service, then has the service build a report from them.
#
#   quorate submit examples/http.quorate.yaml --param service=https://rates.example.com --wait
name: rates
description: Fetches one day's exchange rates and requests a report.

params:
  service: {type: string, default: "http://127.0.0.1:8080"}
  day: {type: string, default: "2026-11-23"}

tasks:
  # `expect` and `outputs` are evaluated against the response. They decide whether the task succeeds
  # and which values downstream tasks receive.
  - id: rates
    http:
      url: "${{ params.service }}/rates"
      query: {day: "${{ params.day }}"}
      headers: {Accept: application/json}
      expect: {status: 200, condition: response.json.eur > 0}
      timeout: 10s
    outputs:
      eur: "${{ response.json.eur }}"
      pairs: "${{ response.json.pairs | length }}"
    # Temporary failures, such as an unreachable service, have exit code 75.
    retry: {limit: 3, delay: 1s, backoff: 2}

  - id: check
    needs: rates
    run: echo "one dollar is $EUR euros"
    env: {EUR: "${{ tasks.rates.outputs.eur }}"}

  # An asynchronous job. Its URL is known in advance, so if the worker is lost, the next attempt
  # finds the running job and waits for it.
  - id: report
    needs: check
    http:
      method: PUT
      url: "${{ params.service }}/reports/${{ run.id }}"
      json: {day: "${{ params.day }}", eur: "${{ tasks.rates.outputs.eur }}"}
      job:
        poll: "${{ params.service }}/reports/${{ run.id }}"
        every: 100ms
        done: response.json.state == "done"
        failed: response.json.state == "failed"
    outputs: {pages: "${{ response.json.pages }}"}
    timeout: 10m

outputs:
  eur: "${{ tasks.rates.outputs.eur }}"
  pages: "${{ tasks.report.outputs.pages }}"
