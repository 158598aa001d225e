- id: a
  run: echo hi
