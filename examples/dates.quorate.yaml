# Derives dates from the logical date of a run.
#
#     quorate run examples/dates.quorate.yaml --logical-time 2028-02-29 -p region=us
#
# Shows typed parameters, computed defaults, a workflow time zone and shell quoting.
name: dates
description: Computes the day, week and month partitions of a date.

params:
  day:
    type: date
    default: ${{ run.logical_time | date }}
    description: The day to load.
    min: 2020-01-01
  month: ${{ params.day | date("yyyyMM") }}
  region: {type: enum, enum: [eu, us], default: eu}
  title: {type: string, max_length: 40, default: Bob's report}
timezone: Europe/Paris

tasks:
  - id: partitions
    run: |
      echo "day=$DAY" >> "$QUORATE_OUTPUT"
      echo "before=$BEFORE" >> "$QUORATE_OUTPUT"
      echo "week=$WEEK" >> "$QUORATE_OUTPUT"
      echo "month_end=$MONTH_END" >> "$QUORATE_OUTPUT"
      echo "last_year=$LAST_YEAR" >> "$QUORATE_OUTPUT"
    env:
      DAY: ${{ params.day | date("%Y/%m/%d") }}
      BEFORE: ${{ params.day | add_days(-1) }}
      WEEK: ${{ params.day | first_day_of_week }} to ${{ params.day | last_day_of_week }}
      MONTH_END: ${{ params.day | last_day_of_month }}
      LAST_YEAR: ${{ params.day | add_years(-1) }}

  - id: report
    needs: partitions
    # Prefer `env`. If a value must appear in the script, quote it with `shell_quote`.
    run: |
      echo ${{ params.title | shell_quote }} for ${{ params.region | shell_quote }}

outputs:
  day: ${{ tasks.partitions.outputs.day }}
  before: ${{ tasks.partitions.outputs.before }}
  week: ${{ tasks.partitions.outputs.week }}
  month: ${{ params.month }}
  month_end: ${{ tasks.partitions.outputs.month_end }}
  last_year: ${{ tasks.partitions.outputs.last_year }}
