# Runs on working days, which are said once for all workflows, and on the next one instead of a
# holiday:
#   quorate calendar set business-days --include MON-FRI --exclude 01-01,12-25,12-26 --shift next
name: opening
timezone: Europe/Paris
schedule: {cron: 30 8 * * *, calendar: business-days}
params:
  day: {type: date, default: "${{ run.logical_time | date }}"}
tasks:
  - id: open
    run: echo "open on $DAY"
    env: {DAY: "${{ params.day }}"}
