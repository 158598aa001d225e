# Something that must not be done twice. Should its worker be lost in the middle, nobody knows
# whether the money has left: the task waits for a person, who looks and says so.
#
#     quorate submit examples/payment.quorate.yaml --wait
#     quorate decide RUN pay succeeded
name: payment
description: Pays an invoice, at most once.

params:
  invoice: {type: string, pattern: "[A-Z]{2}-[0-9]+", default: FR-1042}
  amount: {type: float, default: 120.5, min: 0.01, max: 10000}

tasks:
  - id: check
    env: {AMOUNT: "${{ params.amount }}"}
    run: echo "$AMOUNT euros are there"

  - id: pay
    needs: check
    on_lost: hold
    env: {INVOICE: "${{ params.invoice }}", AMOUNT: "${{ params.amount }}"}
    run: |
      # A bank that is given the same key again answers what it answered before.
      echo "POST /payments, Idempotency-Key: $QUORATE_IDEMPOTENCY_KEY, $INVOICE: $AMOUNT"
      echo "receipt=R-$QUORATE_FENCING_TOKEN" >> "$QUORATE_OUTPUT"

  - id: book
    needs: pay
    env: {RECEIPT: "${{ tasks.pay.outputs.receipt }}"}
    run: echo "booked $RECEIPT"
