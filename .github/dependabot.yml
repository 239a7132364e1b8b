version: 2
updates:
  - package-ecosystem: gomod
    # tools and tools/protoc have only indirect requirements, so update them with go get.
    directories:
      - /
      - /bench/peers
      - /bench/rivals
      - /cmd/internal/backoffice/console/browser
      - /examples/adserver
      - /tools/packages
    schedule:
      interval: monthly
    # Several modules import the main one or must match its protobuf version, so they change together.
    groups:
      modules:
        patterns: ["*"]
  - package-ecosystem: github-actions
    directory: /
    schedule:
      interval: monthly
    groups:
      actions:
        patterns: ["*"]
