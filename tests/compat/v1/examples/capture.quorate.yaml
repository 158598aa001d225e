# Programs that know nothing of Quorate: what they print is what they put out.
#
#     quorate run examples/capture.quorate.yaml
name: capture
description: Takes what programs print.

tasks:
  - id: version
    capture: stdout
    run: uname -r

  - id: usage
    capture: json # an object; its fields are the outputs
    run: |
      df -P / | awk 'NR == 2 { printf "{\"mount\": \"%s\", \"used\": %d, \"free_kb\": %d}\n", $6, $5, $4 }'

  - id: report
    needs: [version, usage]
    env:
      VERSION: ${{ tasks.version.outputs.stdout }}
      USED: ${{ tasks.usage.outputs.used }}
    run: |
      echo "Linux $VERSION, $USED % of the disk in use"

  - id: alarm
    needs: usage
    when: tasks.usage.outputs.used > 200 # a number, as it was in the object
    run: echo "the disk is full"
