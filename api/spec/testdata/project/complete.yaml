pools:
  reports: 4
  warehouse: {slots: 2}
calendars:
  business-days:
    include: MON-FRI
    exclude: [12-25, 2027-04-02..2027-04-05]
    shift: next
variables:
  region: eu
  地区: [north, south]
environments:
  prod:
    env: {STAGE: prod, TOKEN: "${{ secrets.TOKEN }}"}
    setup: . /opt/spark/env.sh
channels:
  ops:
    kind: slack
    options: {url: "${{ secrets.SLACK_URL }}"}
    when: [failure, no_quorum]
    every: 5m
