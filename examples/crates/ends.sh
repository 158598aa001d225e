#!/usr/bin/env bash
# Counts the roots and leaves of the dependency graph.
set -euo pipefail

cut -d' ' -f1 packages | sort > all
cut -d' ' -f1 edges | sort -u > depending
cut -d' ' -f2 edges | sort -u > depended_on
echo "roots=$(comm -23 all depended_on | wc -l)" | tee -a "$QUORATE_OUTPUT"
echo "leaves=$(comm -23 all depending | wc -l)" | tee -a "$QUORATE_OUTPUT"
