# Captures standard output as task outputs, so programs need no Quorate-specific code.
#
#     quorate run examples/capture.quorate.yaml
name: capture
description: Captures standard output as task outputs.

tasks:
  - id: version
    run: uname -r
    capture: stdout

  - id: usage
    run: |
      df -P / | awk 'NR == 2 { printf "{\"mount\": \"%s\", \"used\": %d, \"free_kb\": %d}\n", $6, $5, $4 }'
    capture: json # each field of the JSON object becomes an output

  - id: report
    needs: [version, usage]
    run: |
      echo "Linux $VERSION, $USED % of the disk in use"
    env:
      VERSION: ${{ tasks.version.outputs.stdout }}
      USED: ${{ tasks.usage.outputs.used }}

  - id: alarm
    needs: usage
    when: tasks.usage.outputs.used > 200 # JSON numbers keep their type
    run: echo "the disk is full"
