# Dagu's steps depend on each other by name.
name: needs-by-name
steps:
  - {name: download data, command: ./download}
  - {name: Check, id: verify, command: ./check, depends: download data}
  - {name: load, command: ./load, depends: [Check]}
