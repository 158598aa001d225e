# A task kind of the project's own, defined in templates/pack.yaml.
#
#   quorate run examples/templates/backup.quorate.yaml -p level=9
name: packed-backup
params:
  level: 6
tasks:
  - id: export
    run: mkdir out; seq 100 > out/orders.csv; seq 10 > out/customers.csv
    artifacts: [out/orders.csv, out/customers.csv]
  - id: pack
    needs: export
    inputs: export
    uses: pack
    with:
      paths: [out]
      archive: backup.tar.gz
      level: ${{ params.level }}
    artifacts: [backup.tar.gz]
  - id: report
    needs: pack
    run: echo "packed $FILES files"
    env:
      FILES: ${{ tasks.pack.outputs.files }}
