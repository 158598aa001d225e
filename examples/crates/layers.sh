#!/usr/bin/env bash
# Measures the depth again, layer by layer.
set -euo pipefail

# Repeatedly remove all packages without dependencies. The number of rounds is the length of
# the longest chain.
cut -d' ' -f1 packages | sort > left
sort -k2,2 -o edges acyclic
rounds=0
while [ -s left ]; do
  cut -d' ' -f1 edges | sort -u > above
  comm -23 left above > layer
  [ -s layer ] || { echo "the rest is a cycle" >&2; exit 1; }
  rounds=$((rounds + 1))
  echo "layer $rounds: $(wc -l < layer) packages"
  join -1 2 -v 1 -o 1.1,1.2 edges layer > edges_left
  mv edges_left edges
  mv above left
done
echo "depth=$rounds" >> "$QUORATE_OUTPUT"
