tasks:
  - id: inputs
    uses: dbt
    with: {selct: [a], threads: many, exclude: b}
  - id: missing
    uses: flink
    on_master_loss: continue
  - id: keys
    uses: dbt
    shell: sh
    outputs: {a: b}
  - id: name
    uses: load.yaml
  - id: script
    run: echo
    with: {a: b}
