# quorate run examples/hello.quorate.yaml
run: echo "Hello from run $QUORATE_RUN_ID"
