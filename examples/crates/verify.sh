#!/usr/bin/env bash
# Compares report.md with the recomputed numbers.
set -euo pipefail

check() { # label, reported value, recomputed value
  [ "$2" = "$3" ] || { echo "$1: '$2' in the report, '$3' recomputed" >&2; exit 1; }
  echo "$1: $2, twice"
}
cell() { sed -n "s/^| $1 | \([0-9]*\) |\$/\1/p" report.md; }
section() { sed -n "/^## $1\$/,/^## /p" report.md; }
of_crates_io=$(section 'By source' | sed -n 's/^| \([0-9]*\) | crates.io |$/\1/p')
of_all=$(section 'By source' | awk '/^\| [0-9]/ { sum += $2 } END { print sum }')
links=$(section 'The longest chain' | grep -c '^1\. ')
reached=$(section 'Most depended-on' | awk '/[0-9] \|$/ { print $(NF - 1); exit }')
check "packages" "$(cell packages)" "$PACKAGES"
check "packages of all sources" "$of_all" "$PACKAGES"
check "packages of crates.io" "${of_crates_io:-0}" "$CRATES_IO"
check "dependencies" "$(cell 'dependencies between them')" "$EDGES"
check "crates in several versions" "$(cell 'crates in several versions')" "$DUPLICATES"
check "the longest chain" "$(cell 'packages in the longest chain')" "$DEPTH"
check "links of that chain" "$links" "$DEPTH"
check "dependants of the first crate" "$reached" "$REACH"
