# Validate:  quorate validate .        Run:     quorate run FILE
# Compare:   quorate diff .            Deploy:  quorate apply .
name: scaffold
description: Writes a list of orders and reports their total.

# Stored with each version of the workflow, and copied into the working directory of every task.
files: [scripts/]

# For Python, list the packages in requirements.txt. Tasks then run in a virtual environment.
# python: {requirements: requirements.txt}

# A task starts again after a failure or a lost worker only if `retry` allows it.
defaults:
  retry: {limit: 2, delay: 5s}

tasks:
  - id: extract
    run: ./scripts/extract.sh > orders.csv
    artifacts: [orders.csv]

  - id: report
    needs: extract
    # The artifacts of these tasks appear in the working directory.
    inputs: [extract]
    run: ./scripts/report.sh orders.csv
    env: {CURRENCY: "${{ vars.currency }}"}
