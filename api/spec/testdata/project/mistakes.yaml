pool: {a: 1}
pools: {reports: many, "a b": 1, empty: {}}
secrets: {TOKEN: x}
calendars:
  days: {include: [MON-FRY], shift: nxt}
variables:
  my-var: 1
  blank:
  day: "${{ ds }}"
environments:
  flat: {STAGE: prod}
  prod:
    env: {PATH: "/opt/bin:$PATH", BAD: "${{ 1 + }}"}
    setup: echo ${{ ds }}
channels:
  ops: {options: {}}
  chat:
    kind: slack
    options: {url: "https://chat.example/abc"}
  pager: {kind: log, when: [falure], every: 2d}
