# A backup that is read back before the old ones go.
#
#     quorate run examples/backup.quorate.yaml -p source=/etc/ssl -p target=/srv/backups
name: backup
description: Packs a folder, reads it back, and keeps the newest few.
timezone: Europe/Paris

params:
  source: {type: string, description: The folder to pack.}
  target: {type: string, description: Where backups are kept.}
  keep: {type: int, default: 7, min: 1}
  day: {type: date, default: "${{ run.logical_time | date }}"}

env:
  SOURCE: ${{ params.source }}
  FILE: ${{ params.target }}/backup-${{ params.day }}.tar.gz

tasks:
  - id: pack
    run: |
      mkdir -p "$(dirname "$FILE")"
      # Under another name until it is whole: a second attempt begins anew.
      tar -czf "$FILE.part" -C "$SOURCE" .
      mv "$FILE.part" "$FILE"
      echo "bytes=$(stat -c %s "$FILE")" >> "$QUORATE_OUTPUT"

  - id: verify
    needs: pack
    run: |
      tar -xzf "$FILE"
      diff -r "$SOURCE" .
      echo "$FILE is as it should be"

  - id: rotate
    needs: verify
    env: {KEEP: "${{ params.keep }}"}
    run: |
      cd "$(dirname "$FILE")"
      # By name, which is by day.
      ls backup-*.tar.gz | sort -r | tail -n "+$((KEEP + 1))" | xargs -r rm -v --

outputs: {file: "${{ params.target }}/backup-${{ params.day }}.tar.gz", bytes: "${{ tasks.pack.outputs.bytes }}"}
