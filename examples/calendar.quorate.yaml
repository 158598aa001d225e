# Runs on business days and moves a holiday's run to the next business day.
# Create the calendar once, for all workflows:
#   quorate calendar set business-days --include MON-FRI --exclude 01-01,12-25,12-26 --shift next
name: opening
schedule: {cron: 30 8 * * *, calendar: business-days}
params:
  day: {type: date, default: "${{ run.logical_time | date }}"}
timezone: Europe/Paris
tasks:
  - id: open
    run: echo "open on $DAY"
    env: {DAY: "${{ params.day }}"}
