# One step after another, as in a script, but each with its own retries, log and state.
#
#     quorate run examples/sequential.quorate.yaml
#
# A step that says what it needs is not bound to the order: `notify` begins with the first.
name: sequential
description: Pack a folder, check the package, say how large it is.
order: sequential
tasks:
  - id: pack
    run: |
      seq 1000 > numbers.txt
      tar -czf package.tar.gz numbers.txt
      echo "bytes=$(wc -c < package.tar.gz)" >> "$QUORATE_OUTPUT"
    artifacts: [package.tar.gz]

  - id: check
    run: test "$BYTES" -gt 0
    env: {BYTES: "${{ tasks.pack.outputs.bytes }}"}

  - id: report
    run: echo "packed into $BYTES bytes"
    env: {BYTES: "${{ tasks.pack.outputs.bytes }}"}

  - id: notify
    needs: []
    run: echo "packing has begun"
