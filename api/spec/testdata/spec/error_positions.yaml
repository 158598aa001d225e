name: marked-where-it-is
params: {days: 1}
tasks:
  - id: a
    run: |
      # params.day is the day, and params.days how many
      echo ${{ params.days | int }} ${{ params.day }}
