#> pause @last
#> cancel @last
#= run cancelled
#= a cancelled
name: stop-paused
params: {home: ""}
tasks: [{id: a, delay: 1h, run: "true"}]
