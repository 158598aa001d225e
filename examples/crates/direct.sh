#!/usr/bin/env bash
# Counts the direct dependants of each package.
set -euo pipefail

cut -d' ' -f2 edges | sort | uniq -c | awk '{ print $2, $1 }' > direct
