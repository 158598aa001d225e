#!/bin/sh
# Usage: count.sh ISO3166_TAB ZONES_TSV
# Prints the code, name and number of zones of each country, and sets the output `counts`.
set -eu

awk -F'\t' -v OFS='\t' '
  /^#/          { next }
  NR == FNR     { name[$1] = $2; next }
  !($1 in name) { print "unknown country code " $1 > "/dev/stderr"; exit 1 }
                { zones[$1]++ }
  END           { for (code in zones) print code, name[code], zones[code] }
' "$1" "$2" > unsorted.tsv

# A SQL task takes parameters, not files, so the counts also go out as a small JSON object.
counts=$(awk -F'\t' '{ printf "%s\"%s\":%d", (NR > 1 ? "," : ""), $1, $3 }' unsorted.tsv)
echo "counts={$counts}" >> "$QUORATE_OUTPUT"

LC_ALL=C sort -t "$(printf '\t')" -k3,3nr -k1,1 unsorted.tsv
