name: rates
params: {day: "2026-11-23"}
tasks:
  - id: short
    http: https://example.com/ping
  - id: rates
    needs: short
    http:
      method: post
      url: "https://api.example.com/rates"
      query: {d: "${{ params.day }}"}
      headers: {Accept: application/json, X-Day: "${{ params.day }}"}
      json: {day: "${{ params.day }}", pairs: [eur, usd], deep: {flag: true, n: 1.5}}
      expect: {status: [200, 201], condition: response.json.eur > 0}
      timeout: 10s
      redirects: 2
      tls: {ca: /etc/ssl/own.pem, cert: /etc/ssl/me.pem, key: /etc/ssl/me.key}
    outputs: {eur: "${{ response.json.eur }}", status: "${{ response.status }}"}
  - id: load
    needs: rates
    http:
      method: PUT
      url: "http://jobs/${{ run.id }}"
      job:
        poll: "http://jobs/${{ run.id }}"
        every: 2s
        headers: {X-Day: "${{ params.day }}"}
        done: response.json.state == "done"
        failed: response.json.state == "failed"
