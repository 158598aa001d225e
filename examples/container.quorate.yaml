# Runs two containers, and passes a file and an output between them. It needs Docker or Podman.
#
#   quorate run examples/container.quorate.yaml
name: container
description: Writes a file in one container and counts its lines in another.

params:
  image: docker.io/library/busybox:1

tasks:
  - id: write
    docker:
      image: ${{ params.image }}
      run: seq 100 > numbers.txt          # runs in the task's directory
      network: none
    artifacts: [numbers.txt]

  - id: count
    needs: write
    inputs: [write]
    docker:
      image: ${{ params.image }}
      command: [grep, -c, "7", numbers.txt]
      network: none
    capture: stdout
    limits: {memory: 64Mi}

outputs:
  with_seven: ${{ tasks.count.outputs.stdout }}
