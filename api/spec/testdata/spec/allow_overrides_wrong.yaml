name: overrides
allow_overrides: [api, params.missing, tasks.missing, "vars.*"]
run: echo hello
