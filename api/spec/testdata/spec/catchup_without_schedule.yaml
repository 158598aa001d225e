catchup: last
run: echo hi
