# Cleans up only if disk usage is high, on a worker selected by label, after a short delay.
#
#     quorate server --dev --label disk=ssd
#     quorate submit examples/disk.quorate.yaml --wait
name: disk
description: Frees disk space when usage is high.

params:
  percent: {type: int, default: 0, min: 0, max: 100, description: Disk usage that triggers the cleanup.}
  folder: {type: string, default: /tmp/quorate-example-cache}

defaults:
  runs_on: {disk: ssd}

tasks:
  - id: look
    run: |
      df -P /tmp | awk 'NR == 2 { printf "{\"used\": %d}\n", $5 }'
    capture: json
  - id: clean
    needs: look
    when: tasks.look.outputs.used >= params.percent
    run: |
      mkdir -p "$FOLDER"
      find "$FOLDER" -type f -mtime +7 -print -delete
    env: {FOLDER: "${{ params.folder }}"}
    delay: 100ms # lets other processes close their files
