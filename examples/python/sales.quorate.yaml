# Generated from sales.quorate.py. Do not edit.
edition: 2
name: sales
description: "Reports the orders of each shop."
schedule: "0 2 * * *"
files:
  - _quorate
  - sales.quorate.py
  - orders.csv
params:
  title:
    type: string
    default: Daily
tasks:
  - id: shops
    env:
      RUN_LOGICAL_TIME: "${{ run.logical_time }}"
      RUN_INTERVAL_START: "${{ run.data_interval.start }}"
      RUN_INTERVAL_END: "${{ run.data_interval.end }}"
    shell: python
    run: |
      # Function 211e5ca7a24e
      import os, sys
      sys.path.insert(0, os.environ['QUORATE_PROJECT_DIR'] + '/_quorate')
      before, sys.dont_write_bytecode = sys.dont_write_bytecode, True
      from quorate import _runtime as q
      sys.dont_write_bytecode = before
      q.start('sales.quorate.py', ['.'])
      read = lambda: q.arguments()
      if __name__ == '__main__':
          q.run('sales_quorate:shops', read, returns=('list', 'str'), file=True, limit=4096)
    artifacts:
      - _result
  - id: count
    retry: 2
    for_each:
      items: "${{ tasks.shops.outputs[\"result\"] | default(range(tasks.shops.outputs.length) | list) }}"
    env:
      RUN_LOGICAL_TIME: "${{ run.logical_time }}"
      RUN_INTERVAL_START: "${{ run.data_interval.start }}"
      RUN_INTERVAL_END: "${{ run.data_interval.end }}"
      ARG1_SHOP: "${{ index | json }}"
    shell: python
    inputs:
      - task: shops
        path: "_result"
        to: _inputs/shops
    needs:
      - shops
    run: |
      # Function fa68c7643525
      import os, sys
      sys.path.insert(0, os.environ['QUORATE_PROJECT_DIR'] + '/_quorate')
      before, sys.dont_write_bytecode = sys.dont_write_bytecode, True
      from quorate import _runtime as q
      sys.dont_write_bytecode = before
      q.start('sales.quorate.py', ['.'])
      read = lambda: q.arguments(
          q.conform(q.result('shops', q.variable('ARG1_SHOP')), 'str', 'argument `shop` of count'))
      if __name__ == '__main__':
          q.run('sales_quorate:count', read, returns='int', file=True, limit=64)
    artifacts:
      - _result
  - id: report
    env:
      RUN_LOGICAL_TIME: "${{ run.logical_time }}"
      RUN_INTERVAL_START: "${{ run.data_interval.start }}"
      RUN_INTERVAL_END: "${{ run.data_interval.end }}"
      ARG1_COUNTS: "${{ tasks.count.outputs | length | json }}"
      ARG2_TITLE: "${{ params.title | json }}"
    shell: python
    inputs:
      - task: shops
        path: _result
        to: _inputs/shops
      - task: count
        path: _result
        to: _inputs/count
    needs:
      - shops
      - count
    run: |
      # Function 077cba7e7818
      import os, sys
      sys.path.insert(0, os.environ['QUORATE_PROJECT_DIR'] + '/_quorate')
      before, sys.dont_write_bytecode = sys.dont_write_bytecode, True
      from quorate import _runtime as q
      sys.dont_write_bytecode = before
      q.start('sales.quorate.py', ['.'])
      read = lambda: q.arguments(
          q.conform(q.result('shops'), ('list', 'str'), 'argument `names` of report'),
          q.conform(q.gather('count', q.variable('ARG1_COUNTS')), ('list', 'int'), 'argument `counts` of report'),
          q.conform(q.variable('ARG2_TITLE', 'str', 'argument `title` of report'), 'str', 'argument `title` of report'))
      if __name__ == '__main__':
          q.run('sales_quorate:report', read, returns='Path', file=True, limit=4096)
    artifacts:
      - _result
  - id: publish
    env:
      RUN_LOGICAL_TIME: "${{ run.logical_time }}"
      RUN_INTERVAL_START: "${{ run.data_interval.start }}"
      RUN_INTERVAL_END: "${{ run.data_interval.end }}"
    shell: python
    inputs:
      - task: report
        path: _result
        to: _inputs/report
    needs:
      - report
    run: |
      # Function 364542f4d4bc
      import os, sys
      sys.path.insert(0, os.environ['QUORATE_PROJECT_DIR'] + '/_quorate')
      before, sys.dont_write_bytecode = sys.dont_write_bytecode, True
      from quorate import _runtime as q
      sys.dont_write_bytecode = before
      q.start('sales.quorate.py', ['.'])
      read = lambda: q.arguments(
          q.conform(q.result('report'), 'Path', 'argument `file` of publish'))
      if __name__ == '__main__':
          q.run('sales_quorate:publish', read, returns='NoneType')
