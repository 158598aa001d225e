tasks:
  - {id: a, name: Load, run: ./a}
  - {id: b, name: Load, run: ./b}
  - {id: c, needs: Load, run: ./c}
