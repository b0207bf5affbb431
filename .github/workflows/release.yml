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
  test:
    uses: ./.github/workflows/test.yml

  # The build runs many tools and their plugins, so it has neither the key nor the right to publish.
  build:
    runs-on: ubuntu-24.04
    container: debian:trixie
    timeout-minutes: 30
    env:
      DEBIAN_FRONTEND: noninteractive
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - name: Install the tools
        run: |
          apt-get update -q
          apt-get build-dep -q -y ./
          apt-get install -q -y --no-install-recommends lintian python3-build
      - name: Compare the tag with the version
        run: |
          version=$(dpkg-parsechangelog --show-field Version)
          if [ "$GITHUB_REF_NAME" != "v$version" ]; then
            echo "::error::the tag is $GITHUB_REF_NAME, but debian/changelog has $version"
            exit 1
          fi
      - name: Build the packages and the wheel
        run: |
          dpkg-buildpackage -us -uc -b --post-clean
          lintian --allow-root --fail-on error,warning ../*.changes
          python3 -m build --wheel --no-isolation --outdir dist
          cp ../*.deb dist/
      - uses: actions/upload-artifact@v4
        with:
          name: dist
          path: dist
          if-no-files-found: error

  site:
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - run: make docs
      - uses: actions/upload-artifact@v4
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
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v4
        with:
          name: dist
          path: dist
      - run: sudo apt-get update -q && sudo apt-get install -q -y apt-utils gnupg
      - name: Sign the repository and the checksums
        env:
          KEY: ${{ vars.SIGNING_KEY_FINGERPRINT }}
          SIGNING_KEY: ${{ secrets.SIGNING_KEY }}
        run: |
          GNUPGHOME=$(mktemp -d)
          export GNUPGHOME
          trap 'gpgconf --kill all; rm -rf "$GNUPGHOME"' EXIT
          gpg --batch --import <<<"$SIGNING_KEY"
          unset SIGNING_KEY
          make repository KEY="$KEY" DEBS="dist/*.deb"
          cd dist
          sha256sum -- *.deb *.whl >SHA256SUMS
          gpg --batch --local-user "$KEY" --armor --detach-sign SHA256SUMS
      - uses: actions/download-artifact@v4
        with:
          name: site
          path: build/site
      # The repository is copied last, so that no file of the site can replace a signed file.
      - run: cp -r build/repository/. build/site
      - uses: actions/upload-pages-artifact@v3
        with:
          path: build/site
      - uses: actions/deploy-pages@v4
      - name: Create the release
        env:
          GH_TOKEN: ${{ github.token }}
        run: gh release create "$GITHUB_REF_NAME" --verify-tag --generate-notes dist/*
