package project_test

import (
	"go/ast"
	"go/types"
	"strings"
	"testing"
)

// TestPropertyTestsAreSeeded rejects direct calls of rapid's Check, which draws a new seed in each
// run.
func TestPropertyTestsAreSeeded(t *testing.T) {
	for name, file := range goFiles(t) {
		if !strings.HasSuffix(name, "_test.go") {
			continue
		}
		for node := range ast.Preorder(file) {
			if call, ok := node.(*ast.CallExpr); ok && types.ExprString(call.Fun) == "rapid.Check" {
				t.Errorf("%s calls rapid.Check, want the Check of internal/test/testrapid", name)
			}
		}
	}
}
