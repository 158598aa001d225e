name: retention-cut-short
schedule: "* * * * *"
retention: {age: 8d, log_age: 30d}
run: ./check
