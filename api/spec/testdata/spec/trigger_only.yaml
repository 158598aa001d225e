name: after
triggers: {workflow: etl}
run: echo
