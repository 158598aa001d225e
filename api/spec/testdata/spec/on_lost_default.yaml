tasks:
  - {id: plain, run: ./charge}
  - {id: retried, run: ./load, retry: 1}
  - {id: only_exits, run: ./load, retry: {limit: 1, on: [exit]}}
  - {id: losses, run: ./load, retry: {limit: 1, on: [worker_lost]}}
  - {id: allowed, run: ./load, on_lost: retry}
  - {id: declared, run: ./charge, retry: 1, on_lost: hold}
  - {id: sensor, wait: {file: /srv/ready}}
