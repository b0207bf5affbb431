# Publishes a version tag: the packages, the wheel and their checksums as a release, and the manual
# and the signed apt repository on GitHub Pages. CONTRIBUTING.md lists the required settings.
name: release

on:
  push:
    tags: ["v[0-9]+.[0-9]+.[0-9]+"]

permissions:
  contents: read

concurrency: release

jobs:
  # For a tag, that workflow runs every shard.
  test:
    uses: ./.github/workflows/test.yml

  # The build runs many tools and their plugins, so it has neither the key nor the right to publish.
  build:
    runs-on: ubuntu-24.04
    container: debian:trixie
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - run: release/dist "$GITHUB_REF_NAME"
      - uses: actions/upload-artifact@v7
        with:
          name: dist
          path: dist
          if-no-files-found: error

  site:
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - run: make docs
      - uses: actions/upload-artifact@v7
        with:
          name: site
          path: build/site
          if-no-files-found: error

  publish:
    needs: [test, build, site]
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    environment: github-pages
    permissions:
      contents: write
      id-token: write
      pages: write
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v8
        with:
          name: dist
          path: dist
      - run: sudo apt-get update -q && sudo apt-get install -q -y apt-utils gnupg
      - name: Sign the repository and the checksums
        env:
          KEY: ${{ vars.SIGNING_KEY_FINGERPRINT }}
          SIGNING_KEY: ${{ secrets.SIGNING_KEY }}
        run: env -u SIGNING_KEY release/sign "$KEY" <<<"$SIGNING_KEY"
      - uses: actions/download-artifact@v8
        with:
          name: site
          path: build/site
      # The repository is copied last, so that no file of the site can replace a signed file.
      - run: cp -r build/repository/. build/site
      - uses: actions/upload-pages-artifact@v5
        with:
          path: build/site
      - uses: actions/deploy-pages@v5
      - name: Create the release
        env:
          GH_TOKEN: ${{ github.token }}
        run: gh release create "$GITHUB_REF_NAME" --verify-tag --generate-notes dist/*
