name: Pull request

on:
  pull_request:
  push:
    branches: [main]

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: true

env:
  PYTEST_ADDOPTS: --junitxml=runs/tests/junit.xml

jobs:
  gate:
    name: make ${{ matrix.target }} (Python ${{ matrix.python }})
    runs-on: ubuntu-latest
    timeout-minutes: 40
    strategy:
      fail-fast: false
      matrix: # the steps of .ci/run, in parallel
        target: [verify, test, test-long]
        python: ["3.11"]
        include:
          - target: test-default
            python: "3.15"
    steps:
      - uses: actions/checkout@v4
      - uses: actions/setup-python@v5
        with:
          python-version: ${{ matrix.python }}
          cache: pip
          cache-dependency-path: constraints.txt
      - run: make ${{ matrix.target }}
      - name: Add the verdicts to the job summary
        if: ${{ !cancelled() && hashFiles('runs/verify/summary.md') != '' }}
        run: cat runs/verify/summary.md >> "$GITHUB_STEP_SUMMARY"
      - name: Upload the reports
        if: ${{ !cancelled() }}
        uses: actions/upload-artifact@v4
        with:
          name: reports-${{ matrix.target }}
          path: |
            runs/
            !runs/**/latest/**
            !runs/**/*.data/**
