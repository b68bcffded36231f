name: CI

on:
  push:
    branches: [main]
  pull_request:
  workflow_call:

permissions:
  contents: read

jobs:
  test:
    runs-on: ubuntu-latest
    timeout-minutes: 40
    strategy:
      fail-fast: false
      matrix:
        # The oldest supported version, and that of deploy/Dockerfile.
        node: [20, 24]
    # scripts/install-peers.sh needs Debian 12. Some tests mount a small disk, which takes privileges.
    container:
      image: node:${{ matrix.node }}-bookworm
      options: --init --privileged
    steps:
      - uses: actions/checkout@v5
        with:
          # Tests build earlier versions from the history.
          fetch-depth: 0
      - uses: ./.github/actions/setup
      - run: .ci/run

  site:
    runs-on: ubuntu-latest
    timeout-minutes: 10
    steps:
      - uses: actions/checkout@v5
      - uses: actions/setup-node@v5
        with:
          node-version: 20
      - run: npm run site
      - uses: actions/upload-artifact@v4
        with:
          name: site
          path: site/dist/
          if-no-files-found: error
