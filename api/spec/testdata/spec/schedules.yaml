name: schedules
timezone: Europe/Paris
params: {region: eu, days: {type: int, required: true}}
schedule:
  - name: nightly
    cron: 30 2 * * MON-FRI
    jitter: 2m
    dst: [skip, last]
    params: {days: 1}
  - {cron: 0 0 0 L * ?, dialect: quartz, timezone: Asia/Shanghai, params: {days: 30, region: cn}}
  - {interval: 10m, start: 2126-11-20, end: 2126-11-21, params: {days: 0}}
  - {name: once, at: [2126-12-24T18:00, 2126-12-24T17:00:00Z, 2127-01-01], params: {days: 7}}
  - {name: hourly, cron: 5 * * * *, params: {days: 0}}
catchup: {mode: all, window: 7d, limit: 30}
run: echo hi
