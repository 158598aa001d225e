name: schedule-paused
schedule:
  - {cron: 30 2 * * *, paused: true}
  - {name: hourly, cron: 5 * * * *, paused: false}
run: echo hi
