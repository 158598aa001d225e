# A task that must not run twice. If its worker is lost mid-task, it is unknown whether the payment
# was made, so the task is held until a person checks and records the result.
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
    run: echo "$AMOUNT euros are available"
    env: {AMOUNT: "${{ params.amount }}"}

  - id: pay
    needs: check
    run: |
      # If the bank receives the same idempotency key again, it returns its earlier response.
      echo "POST /payments, Idempotency-Key: $QUORATE_IDEMPOTENCY_KEY, $INVOICE: $AMOUNT"
      echo "receipt=R-$QUORATE_FENCING_TOKEN" >> "$QUORATE_OUTPUT"
    env: {INVOICE: "${{ params.invoice }}", AMOUNT: "${{ params.amount }}"}
    on_lost: hold

  - id: book
    needs: pay
    run: echo "booked $RECEIPT"
    env: {RECEIPT: "${{ tasks.pay.outputs.receipt }}"}
