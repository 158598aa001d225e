# quorate run examples/hello.quorate.yaml
edition: 3
run: echo "Hello from run $QUORATE_RUN_ID"
