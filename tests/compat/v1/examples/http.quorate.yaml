# Ask a service for yesterday's rates, use them, and have it work them into a report.
#
#   quorate submit examples/http.quorate.yaml --param service=https://rates.example.com --wait
name: rates
description: Exchange rates of a day, and a report of them.

params:
  service: {type: string, default: "http://127.0.0.1:8080"}
  day: {type: string, default: "2026-11-23"}

tasks:
  # What the response says is evaluated once there is one: it decides whether the task has
  # succeeded, and what others know of it.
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
    # 75 is what a failure that may pass exits with, as a service that is not there.
    retry: {limit: 3, delay: 1s, backoff: 2}

  - id: check
    needs: rates
    env: {EUR: "${{ tasks.rates.outputs.eur }}"}
    run: echo "one dollar is $EUR euros"

  # Work that goes on in the service after the request. Its URL is known beforehand, so should
  # the worker be lost, the next attempt finds the report under way, and waits for it.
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
    timeout: 10m
    outputs: {pages: "${{ response.json.pages }}"}

outputs:
  eur: "${{ tasks.rates.outputs.eur }}"
  pages: "${{ tasks.report.outputs.pages }}"
