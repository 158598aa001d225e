# One partition a day, written so that it does not matter how often: the whole of it is put in
# place at once, and what was there is gone.
#
#     for day in 2026-11-21 2026-11-22; do
#       quorate submit examples/partitions.quorate.yaml --logical-time $day -p lake=/srv/lake
#     done
name: partitions
description: Loads a day into a lake of files.

params:
  lake: {type: string, description: The folder of all partitions.}
  day: {type: date, default: "${{ run.logical_time | date }}"}

env:
  PARTITION: ${{ params.lake }}/day=${{ params.day }}

tasks:
  - id: load
    run: |
      mkdir -p "$PARTITION"
      # The token makes the name one that no other attempt has.
      new="$PARTITION/.orders.$QUORATE_FENCING_TOKEN"
      printf '%s\n' 1001,fr,19.90 1004,us,64.50 > "$new"
      mv "$new" "$PARTITION/orders.csv"

  - id: catalog
    needs: load
    env: {LAKE: "${{ params.lake }}"}
    run: |
      cd "$LAKE"
      echo "days=$(ls -d day=* | wc -l)" >> "$QUORATE_OUTPUT"

outputs: {days: "${{ tasks.catalog.outputs.days }}"}
