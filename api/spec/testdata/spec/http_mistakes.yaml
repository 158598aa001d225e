name: rates
tasks:
  - id: a
    http: {methd: GET}
  - id: b
    http: {method: FETCH}
  - id: c
    http: {url: "http://x", body: a, json: {}, expect: {status: 99, condition: "response.status ="}}
    outputs: {rows: "${{ params.rows }}", bad name: "${{ response.text }}"}
  - id: d
    http: {url: "http://x/${{ params.day }}", headers: {"a b": "1"}, redirects: 21, job: {every: 1s}}
    shell: bash
  - id: e
    run: echo
    outputs: {a: "1"}
