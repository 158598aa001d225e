# Validate:  quorate validate FILE     Draw:    quorate graph FILE
# Run:       quorate run FILE          Deploy:  quorate apply -f FILE
name: scaffold
description: Counts the words in a string and prints the result.

# Parameters. Override one with: quorate run FILE -p text="some words"
params:
  text: {type: string, default: one two three}

# Defaults for all tasks. A task can override them. Without `retry`, a task never starts twice.
defaults:
  retry: {limit: 2, delay: 5s}
  timeout: 10m

tasks:
  - id: count
    run: |
      # Lines written to this file become outputs that later tasks can read.
      echo "words=$(echo "$TEXT" | wc -w)" >> "$QUORATE_OUTPUT"
    env: {TEXT: "${{ params.text }}"}

  - id: report
    needs: count
    run: echo "$WORDS words"
    env: {WORDS: "${{ tasks.count.outputs.words }}"}

# Outputs of the run.
outputs: {words: "${{ tasks.count.outputs.words }}"}
