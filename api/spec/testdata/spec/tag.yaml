name: tag
tasks:
  - {id: a, run: !include script.sh}
