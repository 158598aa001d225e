name: copy
tasks:
  - id: orders
    copy:
      from: {connection: SHOP, query: "select * from orders where day = :day"}
      to: {connection: WAREHOUSE, table: sales.orders, replace: "day = :day and shop = :shop"}
      params: {day: "${{ ds }}", shop: eu}
      expect: response.count > 0
      once: true
  - id: export
    copy:
      from: {connection: SHOP, query: select * from prices}
      to: {csv: out/prices.csv, delimiter: tab, header: false}
  - id: import
    needs: export
    when: tasks.export.outputs.count > 0
    inputs: [export]
    copy:
      from: {csv: out/prices.csv, header: false, decimal: point, date_order: dmy}
      to: {connection: WAREHOUSE, table: prices, columns: [item, price], replace: true}
