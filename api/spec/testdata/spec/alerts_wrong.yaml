name: alerts-wrong
alerts:
  - {when: failed, to: ops}
  - {when: [no_quorum, start], to: "a b"}
  - {events: failure}
  - {when: failure, url: "https://hooks.example.com"}
  - ops
run: ./load
