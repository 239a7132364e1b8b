name: release
on:
  push:
    tags: ['v*']
permissions:
  contents: read
env:
  REGISTRY_HOST: ghcr.io
defaults:
  run:
    shell: bash # with pipefail
# TestReleaseWorkflow runs the steps that have an id against a local registry. Registries accept only lowercase names.
jobs:
  test:
    uses: ./.github/workflows/test.yml
  build:
    needs: test
    runs-on: ubuntu-latest
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v7
        with:
          fetch-depth: 0
          persist-credentials: false
      - uses: actions/setup-go@v7
        with:
          go-version-file: go.mod
          cache: false # nothing from another run gets into a release
      - name: Compare the tag with the version in the sources
        run: test "$GITHUB_REF_NAME" = "v$(sed -n 's/^NEXT = //p' Makefile)"
      - name: Build programs, packages, images, the chart, the clients, a bill of materials and checksums
        id: packages
        run: make packages VERSION="$GITHUB_REF_NAME" IMAGE_REGISTRY="$REGISTRY_HOST/${GITHUB_REPOSITORY_OWNER,,}"
      - uses: actions/upload-artifact@v7
        with:
          name: dist
          path: dist
          if-no-files-found: error
  # Only this job may sign and write. It runs no code of the repository or its dependencies.
  publish:
    needs: build
    runs-on: ubuntu-24.04 # has skopeo and Helm
    timeout-minutes: 15
    permissions:
      id-token: write # for the signing certificate
      attestations: write
      contents: write # for the release
      packages: write # for the images and the chart
    steps:
      - uses: actions/download-artifact@v8
        with:
          name: dist
          path: dist
      - uses: actions/attest-build-provenance@v4
        with:
          subject-path: dist/*
      - name: Push the images and the chart
        id: push
        run: |
          version=${GITHUB_REF_NAME#v}
          registry=$REGISTRY_HOST/${GITHUB_REPOSITORY_OWNER,,}
          echo "registry=$registry" >>"$GITHUB_OUTPUT"

          # The attestations read their credentials only from this file.
          credentials=$HOME/.docker/config.json
          skopeo login --authfile "$credentials" --username "$GITHUB_ACTOR" --password-stdin "$REGISTRY_HOST" <<<"$GH_TOKEN"

          for image in consentd consentd-sidecar; do
            skopeo copy --authfile "$credentials" --all --retry-times 3 --digestfile digest \
              "oci-archive:dist/${image}_${version}_image.tar" "docker://$registry/$image:$version"
            echo "$image=$(cat digest)" >>"$GITHUB_OUTPUT"
          done

          # The chart comes last, so that it never names a missing image. Under charts, it can't overwrite that image.
          helm push --registry-config "$credentials" "dist/consentd_${version}_chart.tgz" "oci://$registry/charts" 2>&1 | tee pushed
          grep '^Digest: ' pushed | sed 's/^Digest: /chart=/' >>"$GITHUB_OUTPUT"
        env:
          GH_TOKEN: ${{ github.token }}
      - uses: actions/attest-build-provenance@v4
        with:
          subject-name: ${{ steps.push.outputs.registry }}/consentd
          subject-digest: ${{ steps.push.outputs.consentd }}
          push-to-registry: true
      - uses: actions/attest-build-provenance@v4
        with:
          subject-name: ${{ steps.push.outputs.registry }}/consentd-sidecar
          subject-digest: ${{ steps.push.outputs.consentd-sidecar }}
          push-to-registry: true
      - uses: actions/attest-build-provenance@v4
        with:
          subject-name: ${{ steps.push.outputs.registry }}/charts/consentd
          subject-digest: ${{ steps.push.outputs.chart }}
          push-to-registry: true
      - name: Publish the files as a draft
        run: >-
          gh release create "$GITHUB_REF_NAME" dist/* --repo "$GITHUB_REPOSITORY" --draft --verify-tag
          --notes "[Changes](https://github.com/$GITHUB_REPOSITORY/blob/$GITHUB_REF_NAME/CHANGELOG.md)"
        env:
          GH_TOKEN: ${{ github.token }}
