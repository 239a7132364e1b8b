// Package openapi provides the OpenAPI 3 document of the HTTP API, generated from the protos.
//
// This package is frozen: its released names keep working, but it gets no additions. New programs
// should use package client.
package openapi

import _ "embed" // for go:embed

// Document is the OpenAPI document in YAML.
//
//go:embed openapi.yaml
var Document []byte
