# The part of `make check` that needs no root. `.ci/run` runs `make check` and `make check-rest`, on a
# Debian machine with root.
name: test

on:
  push:
    branches: [main]
  pull_request:
  workflow_call: # release.yml runs the checks before it publishes

permissions:
  contents: read

jobs:
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    strategy:
      fail-fast: false
      matrix:
        python: ["3.11", "3.13"] # those of Debian 12 and 13
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: actions/setup-python@v5
        with:
          python-version: ${{ matrix.python }}
      - run: make lint test docs
