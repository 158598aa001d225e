tasks:
  - {id: a, http: {connection: api, url: /orders}}
  - {id: b, http: {connection: "https://api.example.com", path: orders}}
  - {id: c, http: {url: "https://api.example.com", path: /orders}}
  - {id: d, ssh: {connection: edge, host: other, run: uptime}}
  - {id: e, connection: dw, sql: {query: select 1}}
  - {id: f, run: env, connections: [my-db, my_db, 仓库]}
  - {id: g, noop: true, connections: dw}
  - {id: h, wait: {file: {connection: lake, path: "s3://lake/a", region: eu}}}
triggers: {file: {connection: lake, path: /in/*}}
