#!/bin/sh
# Usage: COUNTRIES=N SEVERAL=N report.sh COUNTRIES_TSV
# Prints a Markdown report of the five countries with the most zones.
set -eu

echo "$SEVERAL of $COUNTRIES countries and territories have more than one time zone."
printf '\n| Country | Zones |\n|---|---:|\n'
awk -F'\t' 'NR <= 5 { print "| " $2 " | " $3 " |" }' "$1"
