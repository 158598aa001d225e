description: One task with all its keys.
env: {WHO: world}
timeout: 5m
run: echo "hello $WHO" | tee greeting.txt
shell: sh
retry: {limit: 1}
artifacts: greeting.txt
