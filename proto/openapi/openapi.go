// Package openapi provides the OpenAPI 3 document of the HTTP API, generated from the protos.
//
// Released names in this package keep working, but new programs should use package client.
package openapi

import _ "embed" // for go:embed

// Document is the OpenAPI document in YAML.
//
//go:embed openapi.yaml
var Document []byte
