name: Daily Sales
run: "true"
