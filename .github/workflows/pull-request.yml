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
  FAIL_ON_SKIP: "1"
  PYTEST_ADDOPTS: --junitxml=runs/tests/junit.xml

jobs: # the steps of .ci/run, in parallel
  gate:
    name: make ${{ matrix.target }}
    runs-on: ubuntu-latest
    timeout-minutes: 50
    strategy:
      fail-fast: false
      matrix:
        target: [test, test-long]
    container:
      image: python:3.15-bookworm
      options: --init --privileged --shm-size 2g --volume /tmp # explained in docs/internals/ci.md
    steps:
      - uses: actions/checkout@v7
        with:
          fetch-depth: 0 # the rolling upgrade starts from the last release
      - uses: ./.github/actions/setup
      - run: make ${{ matrix.target }}
      - name: Upload the reports
        if: ${{ !cancelled() }}
        uses: actions/upload-artifact@v7
        with:
          name: reports-${{ matrix.target }}
          path: |
            runs/
            !runs/**/latest/**
            !runs/**/*.data/**

  verify: # needs no optional program, and shows that the harness works without root
    name: make verify
    runs-on: ubuntu-latest
    timeout-minutes: 40
    steps:
      - uses: actions/checkout@v7
      - uses: actions/setup-python@v7
        with:
          python-version: "3.15"
          cache: pip
          cache-dependency-path: constraints.txt
      - run: make verify
      - name: Add the verdicts to the job summary
        if: ${{ !cancelled() && hashFiles('runs/verify/summary.md') != '' }}
        run: cat runs/verify/summary.md >> "$GITHUB_STEP_SUMMARY"
      - name: Upload the reports
        if: ${{ !cancelled() }}
        uses: actions/upload-artifact@v7
        with:
          name: reports-verify
          path: |
            runs/
            !runs/**/latest/**
            !runs/**/*.data/**
