#!/usr/bin/env bash
# Counts the dependants of package $FIRST again, breadth first.
set -euo pipefail

sort -k2,2 -o edges edges
echo "$FIRST" > seen
cp seen new
while [ -s new ]; do
  join -1 2 -o 1.1 edges new | sort -u | comm -23 - seen > newer
  sort -m seen newer > both
  mv both seen
  mv newer new
done
echo "all=$(($(wc -l < seen) - 1))" | tee -a "$QUORATE_OUTPUT"
