# Runs a PySpark application. It needs `spark-submit` on PATH, as after `pip install pyspark`.
#
#   quorate run examples/spark.quorate.yaml
#   quorate submit examples/spark.quorate.yaml -p master=yarn
#
# On YARN, add `deploy_mode: cluster` to let the job outlive its worker. See docs/tasks/spark.md.
params:
  master: local[2]
  limit: 1000
files: spark/primes.py
tasks:
  - id: count
    spark:
      application: spark/primes.py
      args: ["${{ params.limit }}"]
      master: ${{ params.master }}
      conf:
        spark.app.name: primes
        spark.ui.enabled: false
    timeout: 10m
  - id: report
    needs: count
    run: echo "$PRIMES primes below $LIMIT"
    env:
      PRIMES: ${{ tasks.count.outputs.primes }}
      LIMIT: ${{ params.limit }}
