# Shipped templates. The workers need the tools, and the cluster needs the secret SHOP_PASSWORD.
# `quorate template NAME` shows the inputs of each.
tasks:
  - id: import
    uses: sqoop
    with:
      tool: import
      connect: jdbc:mysql://shop.example.com/shop
      username: etl
      password: ${{ secrets.SHOP_PASSWORD }}
      args: [--table, orders, --delete-target-dir, --target-dir, "/raw/orders/day=${{ ds }}"]
  - id: partition
    needs: import
    uses: hive
    with:
      url: jdbc:hive2://hive.example.com:10000/raw
      sql: ALTER TABLE orders ADD IF NOT EXISTS PARTITION (day = '${hivevar:day}')
      vars: {day: "${{ ds }}"}
  - id: sessions
    needs: partition
    uses: flink
    with:
      url: http://flink.example.com:8081
      jar: /opt/jobs/sessions.jar
      parallelism: 4
      args: [--day, "${{ ds }}"]
  - id: models
    needs: sessions
    uses: dbt
    with:
      project_dir: /opt/analytics
      select: [orders+]
      vars: {day: "${{ ds }}"}
