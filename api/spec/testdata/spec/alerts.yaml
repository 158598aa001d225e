name: alerts
alerts:
  - {when: [failure, deadline, late_start], to: [ops, night.shift]}
  - when: success
    to: log
run: ./load
