package e2e

import (
	"slices"
	"strings"
	"testing"
)

// TestGeneratedJavaUsesCommonProtos runs the protoc command in examples/clients/README.md. The
// generated code must not redefine classes from proto-google-common-protos, and may only reference
// classes that the package provides.
func TestGeneratedJavaUsesCommonProtos(t *testing.T) {
	t.Parallel()
	lookRuntime(t, "protoc")
	script := "set -e\nln -s \"$CONSENTD/proto\" proto\nmkdir DIR\n" +
		pageBlocks(t, "examples/clients/README.md", "--java_out")[0] +
		"test ! -e DIR/com/google\n" +
		`grep -rhoE 'com\.google\.(api|rpc)\.\w+' DIR | sort -u`
	out, err := runScript(t, t.TempDir(), script, "CONSENTD="+checkout(t))
	if err != nil || out == "" {
		t.Fatalf("protoc script failed or printed nothing: %v\n%s", err, out)
	}

	common := []string{
		"com.google.api.AnnotationsProto", "com.google.api.FieldBehaviorProto",
		"com.google.rpc.Status", "com.google.rpc.StatusOrBuilder", "com.google.rpc.StatusProto",
	}
	for class := range strings.FieldsSeq(out) {
		if !slices.Contains(common, class) {
			t.Errorf("generated code uses unknown class %s: set Google's java_outer_classname in "+
				"proto/google", class)
		}
	}
}
