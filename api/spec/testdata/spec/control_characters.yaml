name: control
tasks:
  - id: "a\e[31m"
    run: "\e[2J"
    näme: …
