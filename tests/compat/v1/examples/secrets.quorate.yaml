# Use a secret: only this task is told it, and in its log stands *** wherever it would be seen.
#
#   API_TOKEN=correct-horse quorate run examples/secrets.quorate.yaml
#
# With a server, set it once. The value is asked for, or comes from standard input:
#
#   quorate secret set API_TOKEN
#   quorate submit examples/secrets.quorate.yaml --wait
name: secrets
description: Signs a message with a token that nobody else is to know.

tasks:
  - id: sign
    secrets: [API_TOKEN]                  # in its environment, under the same name
    run: |
      echo "signing with $API_TOKEN"
      signature=$(printf '%s' "hello $API_TOKEN" | sha256sum | cut -c 1-16)
      echo "signature=$signature" >> "$QUORATE_OUTPUT"

  - id: send
    needs: sign                           # which is not told the token
    env: {SIGNATURE: "${{ tasks.sign.outputs.signature }}"}
    run: echo "hello, signed $SIGNATURE${API_TOKEN-}"

outputs:
  signature: ${{ tasks.sign.outputs.signature }}
