# Creates a backup and verifies it before deleting old backups.
#
#     quorate run examples/backup.quorate.yaml -p source=/etc/ssl -p target=/srv/backups
name: backup
description: Archives a directory, verifies the archive and rotates old backups.

params:
  source: {type: string, description: Directory to back up.}
  target: {type: string, description: Directory for the backups.}
  keep: {type: int, default: 7, min: 1}
  day: {type: date, default: "${{ run.logical_time | date }}"}

env:
  SOURCE: ${{ params.source }}
  FILE: ${{ params.target }}/backup-${{ params.day }}.tar.gz
timezone: Europe/Paris

tasks:
  - id: pack
    run: |
      mkdir -p "$(dirname "$FILE")"
      # Write to a temporary name, so that a retry never sees a partial archive.
      tar -czf "$FILE.part" -C "$SOURCE" .
      mv "$FILE.part" "$FILE"
      echo "bytes=$(stat -c %s "$FILE")" >> "$QUORATE_OUTPUT"

  - id: verify
    needs: pack
    run: |
      tar -xzf "$FILE"
      diff -r "$SOURCE" .
      echo "$FILE is verified"

  - id: rotate
    needs: verify
    run: |
      cd "$(dirname "$FILE")"
      # Sorting by name also sorts by date.
      ls backup-*.tar.gz | sort -r | tail -n "+$((KEEP + 1))" | xargs -r rm -v --
    env: {KEEP: "${{ params.keep }}"}

outputs: {file: "${{ params.target }}/backup-${{ params.day }}.tar.gz", bytes: "${{ tasks.pack.outputs.bytes }}"}
