params:
  queue: etl
tasks:
  - id: local
    spark: {application: /opt/jobs/count.py, master: "local[*]", args: 1.10}
  - id: yarn
    spark:
      application: hdfs:///apps/etl.jar
      class: com.example.Etl
      args: [--day, "${{ run.id }}"]
      master: yarn
      deploy_mode: cluster
      conf:
        spark.executor.instances: 4
        spark.db.password: ${{ secrets.DB_PASSWORD }}
      jars: [hdfs:///lib/a.jar, hdfs:///lib/b.jar]
      options: [--queue, "${{ params.queue }}", --conf, spark.a=b, --verbose]
      web_url: [http://rm1:8088, http://rm2:8088]
      web_headers:
        authorization: Basic ${{ secrets.GATEWAY }}
      if_not_found: submit
