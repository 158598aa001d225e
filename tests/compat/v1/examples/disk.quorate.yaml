# Cleaning up only where it is needed, on a worker that has the disk, and not all at once.
#
#     quorate server --dev --label disk=ssd
#     quorate submit examples/disk.quorate.yaml --wait
name: disk
description: Frees space where it runs short.

params:
  percent: {type: int, default: 0, min: 0, max: 100, description: More in use than this is too much.}
  folder: {type: string, default: /tmp/quorate-example-cache}

defaults:
  runs_on: {disk: ssd}

tasks:
  - id: look
    capture: json
    run: |
      df -P /tmp | awk 'NR == 2 { printf "{\"used\": %d}\n", $5 }'
  - id: clean
    needs: look
    when: tasks.look.outputs.used >= params.percent
    delay: 100ms # time for others to close their files
    env: {FOLDER: "${{ params.folder }}"}
    run: |
      mkdir -p "$FOLDER"
      find "$FOLDER" -type f -mtime +7 -print -delete
