name: Nightly

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:
    inputs:
      seed:
        description: The seed of an earlier run to repeat; empty for a fresh one
        required: false

permissions:
  contents: read

env:
  FAIL_ON_SKIP: "1"

jobs:
  tests:
    name: make ${{ matrix.target }} at full size
    runs-on: ubuntu-latest
    timeout-minutes: 355
    strategy:
      fail-fast: false
      matrix:
        target: [test, test-long, test-external]
    env:
      TEST_SIZE: full
      PYTEST_ADDOPTS: --junitxml=runs/tests/junit.xml
    container:
      image: python:3.15-bookworm
      options: --init --privileged --shm-size 2g --volume /tmp # explained in docs/internals/ci.md
    steps:
      - uses: actions/checkout@v7
        with:
          fetch-depth: 0 # the rolling upgrade starts from the last release
      - uses: ./.github/actions/setup
        with:
          tier: ${{ matrix.target == 'test-external' && 'external' || '' }}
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

  nightly:
    runs-on: ubuntu-latest
    timeout-minutes: 355
    container:
      image: python:3.15-bookworm
      options: --init --privileged --shm-size 2g --volume /tmp # explained in docs/internals/ci.md
    steps:
      - uses: actions/checkout@v7
        with:
          fetch-depth: 0 # the rolling upgrade starts from the last release
      - uses: ./.github/actions/setup
        with:
          tier: external # for the fresh seeds of etcd
      - run: make nightly MINUTES=270
        env:
          SEED: ${{ inputs.seed }}
      - name: Add the verdicts to the job summary
        if: ${{ !cancelled() && hashFiles('runs/nightly/summary.md') != '' }}
        run: cat runs/nightly/summary.md >> "$GITHUB_STEP_SUMMARY"
      - name: Upload the reports
        if: ${{ !cancelled() }}
        uses: actions/upload-artifact@v7
        with:
          name: nightly-reports
          path: |
            runs/
            !runs/**/latest/**
            !runs/**/*.data/**
