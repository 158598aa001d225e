# Uses a secret. Only the task that lists it receives it, and the log shows *** in its place.
#
#   API_TOKEN=correct-horse quorate run examples/secrets.quorate.yaml
#
# With a server, set the secret once. The value is read from a prompt or from standard input:
#
#   quorate secret set API_TOKEN
#   quorate submit examples/secrets.quorate.yaml --wait
name: secrets
description: Signs a message with a secret token.

tasks:
  - id: sign
    run: |
      echo "signing with $API_TOKEN"
      signature=$(printf '%s' "hello $API_TOKEN" | sha256sum | cut -c 1-16)
      echo "signature=$signature" >> "$QUORATE_OUTPUT"
    secrets: [API_TOKEN]                  # sets an environment variable of the same name

  - id: send
    needs: sign                           # this task does not receive the secret
    run: echo "hello, signed $SIGNATURE${API_TOKEN-}"
    env: {SIGNATURE: "${{ tasks.sign.outputs.signature }}"}

outputs:
  signature: ${{ tasks.sign.outputs.signature }}
