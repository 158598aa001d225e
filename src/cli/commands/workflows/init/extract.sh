#!/bin/sh
# Prints orders as CSV.
set -eu
printf '%s\n' id,amount 1,120 2,80 3,50
