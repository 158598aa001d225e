# Runs a script on another machine. `ssh HOST true` must already work without a prompt.
#
#   quorate run examples/ssh.quorate.yaml -p host=db1.example.com
#
# To use a key from a secret instead of ~/.ssh, see docs/tasks/ssh.md.
name: ssh
description: Reports the free space of a directory on another machine.

params:
  host: {type: string}
  directory: /tmp

tasks:
  - id: measure
    ssh:
      host: ${{ params.host }}
      run: |
        echo "measuring $DIRECTORY on $(uname -n)"
        echo "free_kib=$(df -Pk "$DIRECTORY" | awk 'NR == 2 { print $4 }')" >> "$QUORATE_OUTPUT"
    env: {DIRECTORY: "${{ params.directory }}"}
    timeout: 5m

outputs:
  free_kib: ${{ tasks.measure.outputs.free_kib }}
