#!/usr/bin/env bash
# Writes report.md from the tables of the other tasks.
set -euo pipefail

{
  printf '# Crates\n\n| what | how many |\n|---|---:|\n'
  echo "| packages | $PACKAGE_COUNT |"
  echo "| dependencies between them | $EDGE_COUNT |"
  echo "| packages that no other needs | $ROOTS |"
  echo "| packages that need no other | $LEAVES |"
  echo "| crates in several versions | $DUPLICATE_COUNT |"
  echo "| packages in the longest chain | $DEPTH |"
  printf '\n## By source\n\n| packages | source |\n|---:|---|\n'
  sed 's/^\([0-9]*\) \(.*\)/| \1 | \2 |/' sources
  printf '\n## Most depended-on\n\n| package | direct | all |\n|---|---:|---:|\n'
  join <(sort packages) <(sort direct) |
    join - <(sort transitive) |
    sort -k5,5nr -k4,4nr -k1,1n | sed -n '1,10p' |
    awk '{ print "| " $2 " " $3 " | " $4 " | " $5 " |" }'
  printf '\n## In several versions\n\n| crate | versions |\n|---|---|\n'
  sed -n 's/^\([^ ]*\) \(.*\)/| \1 | \2 |/p' duplicates
  printf '\n## The longest chain\n\n'
  sed 's/^/1. /' chain
} | tee report.md
