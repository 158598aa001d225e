# Starts a run when `etl` succeeds, when a file arrives, or on a signed webhook request:
#   quorate secret set ORDERS_HOOK
#   quorate apply examples/etl.quorate.yaml examples/triggers.quorate.yaml
#   curl -d "$BODY" "$SERVER/v1/workflows/triggers/triggers/main" -H "X-Hub-Signature-256: sha256=$(
#     printf %s "$BODY" | openssl dgst -sha256 -hmac "$SECRET" -r | cut -d' ' -f1)"
name: triggers
triggers:
  - webhook: ORDERS_HOOK
    params: {what: "order ${{ event.body.id }}"}
  - name: etl
    workflow: etl
    params: {what: "${{ event.workflow }} of ${{ event.outputs | length }} outputs"}
  - name: inbox
    file: /tmp/quorate-inbox/*.csv
    poll: 1s
    params: {what: "${{ event.path }}"}
params:
  what: {type: string, default: nothing}
tasks:
  - id: tell
    run: echo "$WHAT"
    env: {WHAT: "${{ params.what }}"}
