name: jobs-habit
jobs:
  build: {run: "true"}
  test:
    name: All the tests
    needs: build
    run: echo ${{ needs.build.outputs.v }} ${{ inputs.day }} ${{ steps.build.state }}
  no id!: {run: "true"}
  other: {id: another, run: "true"}
  text: make
