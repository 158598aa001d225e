#!/bin/sh
# Usage: extract.sh ZONE1970_TAB
# Prints one row per country and zone. The table lists a shared zone once, with all its countries.
set -eu

awk -F'\t' -v OFS='\t' '
  /^#/ { next }
  { count = split($1, codes, ","); for (i = 1; i <= count; i++) print codes[i], $3 }
' "$1"
