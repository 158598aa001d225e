# A sub-workflow. The first task records its start and end. The second fails if it starts too early.
name: gated
params: {home: ""}
env: {HERE: "${{ params.home }}"}
tasks:
  - id: first
    run: |
      touch "$HERE/begun"
      until [ -e "$HERE/gate" ]; do sleep 0.05; done
      touch "$HERE/ended"
  - {id: second, needs: first, run: 'test -e "$HERE/resumed"'}
