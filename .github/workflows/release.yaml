# Publishes the packages and the container images of a tag. Nothing is published unless every architecture has passed its test.
name: Release

on:
  push:
    tags: ["v[0-9]+.[0-9]+.[0-9]+"]

permissions:
  contents: read

defaults:
  run:
    shell: bash

jobs:
  build:
    strategy:
      matrix:
        include:
          - { architecture: amd64, runner: ubuntu-24.04 }
          - { architecture: arm64, runner: ubuntu-24.04-arm }
    runs-on: ${{ matrix.runner }}
    # Profile-guided optimisation compiles Weir twice.
    timeout-minutes: 300
    env:
      ARCHITECTURE: ${{ matrix.architecture }}
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - name: Compare the tag with the version
        run: |
          version=$(cargo metadata --locked --no-deps --format-version 1 | jq -r '.packages[] | select(.name == "weir").version')
          if [ "v$version" != "$GITHUB_REF_NAME" ]; then
            echo "::error::The tag is $GITHUB_REF_NAME, but Cargo.toml has the version $version."
            exit 1
          fi
      - uses: actions/setup-java@v5
        with:
          distribution: temurin
          java-version: 25
      - uses: actions/setup-python@v6
        with:
          python-version-file: .python-version
      - name: Install the tools
        run: |
          rustup toolchain install stable --profile minimal --component llvm-tools
          rustup default stable
          sudo apt-get update
          sudo apt-get install --yes --no-install-recommends rpm maven
      - name: Build the packages
        run: cargo xtask dist
      - name: Test the package in a clean container
        run: >-
          docker run --rm --network none --volume "$PWD:/source:ro" debian:11-slim sh -c
          'dpkg -i /source/target/dist/weir_*.deb && runuser -u weir -- /source/deploy/package/smoke-test'
      - name: Build the images
        run: |
          docker build --tag "weir:$ARCHITECTURE" target/dist/image
          deploy/functions-image target/dist/image --tag "weir:functions-$ARCHITECTURE"
          docker save --output "target/dist/images-$ARCHITECTURE.tar" "weir:$ARCHITECTURE" "weir:functions-$ARCHITECTURE"
      - uses: actions/upload-artifact@v4
        with:
          name: ${{ matrix.architecture }}
          path: |
            target/dist/weir*.tar.gz
            target/dist/weir*.deb
            target/dist/weir*.rpm
            target/dist/images-*.tar
          if-no-files-found: error
          retention-days: 1

  publish:
    needs: build
    runs-on: ubuntu-24.04
    permissions:
      contents: write
      packages: write
    env:
      GH_TOKEN: ${{ github.token }}
    steps:
      - uses: actions/download-artifact@v5
        with:
          merge-multiple: true
      - name: Publish the images
        run: |
          docker login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<< "$GH_TOKEN"
          docker load --input images-amd64.tar
          docker load --input images-arm64.tar
          for variant in "" functions; do
            image=ghcr.io/${GITHUB_REPOSITORY,,}:${GITHUB_REF_NAME#v}${variant:+-$variant}
            for architecture in amd64 arm64; do
              docker tag "weir:${variant:+$variant-}$architecture" "$image-$architecture"
              docker push "$image-$architecture"
            done
            docker buildx imagetools create --tag "$image" "$image-amd64" "$image-arm64"
          done
      - name: Publish the packages
        run: |
          sha256sum weir* > SHA256SUMS
          gh release create "$GITHUB_REF_NAME" --repo "$GITHUB_REPOSITORY" --verify-tag --generate-notes weir* SHA256SUMS
