// Command complete extends the output of protoc-gen-openapi with what the protos can't express:
// authentication, the formats of errors and streams, and the server's non-RPC endpoints.
package main

import (
	"bytes"
	_ "embed" // for additions.yaml
	"fmt"
	"os"
	"strings"

	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"go.yaml.in/yaml/v3"
	"google.golang.org/protobuf/reflect/protoreflect"
)

// additions is the hand-written YAML that is merged into the generated OpenAPI document.
//
//go:embed additions.yaml
var additions []byte

// linesType is the media type of newline-delimited JSON.
const linesType = "application/x-ndjson"

func main() {
	if len(os.Args) != 2 {
		fmt.Fprintln(os.Stderr, "usage: complete FILE")
		os.Exit(2)
	}
	if err := completeFile(os.Args[1]); err != nil {
		fmt.Fprintln(os.Stderr, "complete:", err)
		os.Exit(1)
	}
}

func completeFile(path string) error {
	text, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	if text, err = complete(text); err != nil {
		return fmt.Errorf("%s: %w", path, err)
	}
	return os.WriteFile(path, text, 0o644)
}

// complete returns the finished document.
func complete(text []byte) ([]byte, error) {
	var document, more yaml.Node
	if err := yaml.Unmarshal(text, &document); err != nil {
		return nil, err
	}
	if err := yaml.Unmarshal(additions, &more); err != nil {
		return nil, err
	}
	root := document.Content[0]
	unindent(root)
	merge(root, more.Content[0])
	if err := describeResponses(field(root, "paths")); err != nil {
		return nil, err
	}
	var out bytes.Buffer
	encoder := yaml.NewEncoder(&out)
	encoder.SetIndent(2)
	if err := encoder.Encode(&document); err != nil {
		return nil, err
	}
	return out.Bytes(), encoder.Close()
}

// unindent strips the leading space that the generator leaves on comment continuation lines.
func unindent(node *yaml.Node) {
	if node.Kind == yaml.ScalarNode && strings.Contains(node.Value, "\n ") {
		node.Value = strings.ReplaceAll(node.Value, "\n ", "\n")
	}
	for _, child := range node.Content {
		unindent(child)
	}
}

// field returns the value at a path of keys, or nil.
func field(node *yaml.Node, path ...string) *yaml.Node {
	if len(path) == 0 {
		return node
	}
	for i := 0; i+1 < len(node.Content); i += 2 {
		if node.Content[i].Value == path[0] {
			return field(node.Content[i+1], path[1:]...)
		}
	}
	return nil
}

// merge recursively merges one YAML mapping into another, overwriting non-mapping values.
func merge(into, from *yaml.Node) {
	for i := 0; i+1 < len(from.Content); i += 2 {
		key, value := from.Content[i], from.Content[i+1]
		switch old := field(into, key.Value); {
		case old == nil:
			into.Content = append(into.Content, key, value)
		case old.Kind == yaml.MappingNode && value.Kind == yaml.MappingNode:
			merge(old, value)
		default:
			*old = *value
		}
	}
}

// describeResponses documents the error responses, and declares streaming bodies as NDJSON.
func describeResponses(paths *yaml.Node) error {
	streams := streamingMethods()

	// A mapping's Content alternates keys and values.
	for i := 1; i < len(paths.Content); i += 2 {
		for j := 1; j < len(paths.Content[i].Content); j += 2 {
			operation := paths.Content[i].Content[j]
			failed := field(operation, "responses", "default", "description")
			failed.SetString("An error. Its reason is in details.")

			id := field(operation, "operationId").Value
			method, streaming := streams[id]
			if !streaming {
				continue
			}
			delete(streams, id)
			if err := describeStream(operation, method); err != nil {
				return err
			}
		}
	}

	if len(streams) > 0 {
		return fmt.Errorf("missing HTTP path for %d streaming methods", len(streams))
	}
	return nil
}

// describeStream declares an operation's streaming request or response as NDJSON.
func describeStream(operation *yaml.Node, method protoreflect.MethodDescriptor) error {
	if method.IsStreamingClient() {
		rename(field(operation, "requestBody", "content"))
	}
	if !method.IsStreamingServer() {
		return nil
	}

	reply := field(operation, "responses", "200", "content")
	rename(reply)
	return wrapLine(field(reply, linesType, "schema"))
}

func rename(content *yaml.Node) { content.Content[0].Value = linesType }

// wrapLine wraps a message's schema in the envelope of a stream line.
func wrapLine(schema *yaml.Node) error {
	message := *schema
	return schema.Encode(struct {
		Type, Description string
		Properties        map[string]any
	}{
		"object", "One line of the stream. The last line has a status instead of a result.",
		map[string]any{
			"result": &message,
			"status": map[string]string{"$ref": "#/components/schemas/Status"},
		},
	})
}

// streamingMethods returns the HTTP API's streaming methods, keyed by operationId.
func streamingMethods() map[string]protoreflect.MethodDescriptor {
	found := map[string]protoreflect.MethodDescriptor{}
	for _, file := range []protoreflect.FileDescriptor{
		consentv1.File_consent_v1_permission_service_proto,
		consentv1.File_consent_v1_record_service_proto,
		consentv1.File_consent_v1_cluster_service_proto,
	} {
		service := file.Services().Get(0)
		for i := range service.Methods().Len() {
			m := service.Methods().Get(i)
			if m.IsStreamingClient() || m.IsStreamingServer() {
				found[string(service.Name())+"_"+string(m.Name())] = m
			}
		}
	}
	return found
}
