tasks:
  - id: no_master
    spark: {application: a.py}
  - id: old_master
    spark: {application: a.py, master: yarn-cluster}
  - id: kubernetes
    spark: {application: a.py, master: "k8s://https://api:443", deploy_mode: cluster}
  - id: standalone
    spark: {application: a.jar, master: "spark://m:7077", deploy_mode: cluster}
  - id: secret
    spark: {application: a.py, master: yarn, args: ["${{ secrets.KEY }}"]}
  - id: options
    spark: {application: a.py, master: yarn, options: [--queue, etl, --supervise]}
  - id: one_word
    spark: {application: a.py, master: yarn, options: --queue etl}
  - id: conf
    spark: {application: a.py, master: yarn, conf: {spark.submit.deployMode: cluster}}
  - id: others
    spark: {application: a.py, master: yarn, web_url: "rm:8088", queue: etl, if_not_found: retry}
