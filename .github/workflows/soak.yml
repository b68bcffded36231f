# Looks for new bugs with fresh seeds (docs/testing.md#soak). The record has the command that replays each failure.
name: Soak

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:
    inputs:
      minutes:
        description: Start no run after this many minutes (at most 300)
        type: number
        default: 120

permissions:
  contents: read

jobs:
  soak:
    runs-on: ubuntu-latest
    timeout-minutes: 350
    container:
      image: node:20-bookworm
      options: --init --privileged
    steps:
      - uses: actions/checkout@v5
        with:
          # The record names the last commit that changed the code.
          fetch-depth: 0
      - uses: ./.github/actions/setup
      - run: scripts/install-peers.sh --all
      - run: npm ci
      - run: npm run soak -- --minutes "$MINUTES"
        env:
          MINUTES: ${{ inputs.minutes || 120 }}
      - uses: actions/upload-artifact@v4
        if: always()
        with:
          name: soak-record
          path: docs/soak.jsonl
