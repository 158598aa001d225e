name: env
params: {day: "${{ env.LEVEL }}"}
env: {LEVEL: info, OTHER: "${{ env.LEVEL }}"}
tasks:
  - id: a
    when: env.LEVEL == "info"
    env: {ARGS: "--level ${{ env.LEVEL }} ${{ env.LEVLE }} ${{ env.ARGS }}"}
    run: echo ${{ env.LEVEL }}
outputs: {level: "${{ env.LEVEL }}"}
