files:
  - a/../../b
  - /etc/hosts
  - "!secret.txt"
  - ""
python: requirements.txt
workdir: $HOME/app
path: ["a:b", $PATH, ../bin]
defaults: {workdir: src}
tasks:
  - {id: a, run: "true", files: [a.sh], python: {version: 3}}
  - {id: b, noop: true, workdir: src}
  - {id: c, sql: {connection: DB, query: select 1, file: a.sql}}
  - {id: d, sql: {connection: DB, file: .}, inputs: [a]}
  - {id: e, sql: {connection: DB}}
  - {id: f, run: "true", workdir: "${{ params.dir }}"}
  - {id: g, run: "true", user: "1000:1000"}
  - {id: h, noop: true, user: etl}
