# Runs `.ci/run` with all its shards, side by side. The checks themselves belong in that script.
name: CI

on:
  push:
    branches: [main]
  pull_request:
  workflow_dispatch:

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: true

jobs:
  test:
    strategy:
      fail-fast: false
      matrix:
        step: [common, cli, console, engines, kinds, object_store, python, airflow]
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    # The tests use Debian's packages, and create namespaces, cgroups and loop devices.
    container:
      image: rust:1.100-bookworm
      options: --init --privileged --cgroupns host --shm-size 2g --volume /tmp
    steps:
      - uses: actions/checkout@v5
        with:
          # The upgrade test builds the newest release from its commit.
          fetch-depth: 0
          persist-credentials: false
      - uses: mamba-org/setup-micromamba@v2
      - run: .ci/container
      - run: .ci/run ${{ matrix.step }}

  advisories:
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: mamba-org/setup-micromamba@v2
      - run: .ci/run advisories
