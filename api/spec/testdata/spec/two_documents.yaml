run: echo one
---
run: echo two
