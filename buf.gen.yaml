version: v2
# The plugins are the ones that tools/protoc pins: make generate builds them first.
plugins:
  - local: .tools/protoc-gen-go
    out: proto
    opt: paths=source_relative
  - local: .tools/protoc-gen-go-grpc
    out: proto
    opt: paths=source_relative
  - local: .tools/protoc-gen-openapi
    out: proto/openapi
    strategy: all
    opt:
      - naming=proto
      - fq_schema_naming=false
      - enum_type=string
      - default_response=true
      - title=consentd
      - version=v1
inputs:
  - directory: .
    # Their Go code is google.golang.org/genproto.
    exclude_paths:
      - internal/proto/imports/google
