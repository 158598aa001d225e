#!/bin/sh
# Prints the total of the orders in a CSV file.
set -eu
total=$(awk -F, 'NR > 1 { sum += $2 } END { print sum }' "$1")
echo "total: $total $CURRENCY"
