# Writes one partition per day, idempotently. Each run replaces the whole partition atomically.
#
#     for day in 2026-11-21 2026-11-22; do
#       quorate submit examples/partitions.quorate.yaml --logical-time $day -p lake=/srv/lake
#     done
name: partitions
description: Loads one day's partition into a data lake.

params:
  lake: {type: string, description: Root directory of the partitions.}
  day: {type: date, default: "${{ run.logical_time | date }}"}

env:
  PARTITION: ${{ params.lake }}/day=${{ params.day }}

tasks:
  - id: load
    run: |
      mkdir -p "$PARTITION"
      # The fencing token makes the file name unique to this attempt.
      new="$PARTITION/.orders.$QUORATE_FENCING_TOKEN"
      printf '%s\n' 1001,fr,19.90 1004,us,64.50 > "$new"
      mv "$new" "$PARTITION/orders.csv"

  - id: catalog
    needs: load
    run: |
      cd "$LAKE"
      echo "days=$(ls -d day=* | wc -l)" >> "$QUORATE_OUTPUT"
    env: {LAKE: "${{ params.lake }}"}

outputs: {days: "${{ tasks.catalog.outputs.days }}"}
