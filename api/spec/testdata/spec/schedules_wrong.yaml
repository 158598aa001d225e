name: wrong
params: {region: eu, day: {type: date, required: true}}
schedule:
  - "61 * * * *"
  - "* * * *"
  - {cron: 0 0 31 2 *, params: {day: 2026-01-01}}
  - {cron: 0 2 * * *, every: 10m}
  - {every: 100ms}
  - {at: tomorrow}
  - {name: a, cron: "@daily", params: {day: soon, regoin: us}}
  - {name: a, cron: "@daily", timezone: Mars, dst: never, calendar: holidays, params: {day: "${{ ds }}"}}
  - {cron: "@daily", start: 2027-01-02, end: 2027-01-01, params: {day: 2026-01-01}}
  - "@every soon"
  - "every 10m"
  - "@reboot"
  - {cron: 0 0 2 L-3 * ?, dialect: quartz}
catchup: {window: 2}
run: echo hi
