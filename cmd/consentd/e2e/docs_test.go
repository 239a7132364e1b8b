package e2e

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/cmd/internal/cli/root"
)

// foreignFlags lists flags of other programs that appear in the docs.
var foreignFlags = []string{
	"from-file", "now", "system", "local", "help", "subject", "unary", "near-cache", "python",
	"pyi", "grpc", "plugin", "data-binary", "cacert", "java", "csharp", "php",
	"retry", "retry-delay", "retry-all-errors", "unbuffered", "argjson",
	"take-ownership", "server-side", "install", "allow-downgrades", "no-interaction", "name",
	"rm", "wait", "volumes", "key", "profile", "no-deps", "batch", "uri", "collection", "fields",
	"skip-safe-updates", "endian",
	"cascade", "ignore-not-found", "logs", "overwrite", "set", "skip-tests", "untar", "version",
}

// TestMentionedFlagsExist verifies that every flag mentioned in the docs and examples exists.
func TestMentionedFlagsExist(t *testing.T) {
	known := slices.Clone(foreignFlags)
	var walk func(*cobra.Command)
	walk = func(cmd *cobra.Command) {
		see := func(flag *pflag.Flag) { known = append(known, flag.Name) }
		cmd.Flags().VisitAll(see)
		cmd.PersistentFlags().VisitAll(see)
		for _, sub := range cmd.Commands() {
			walk(sub)
		}
	}
	consentd := root.NewCommand(&cli.Context{})
	consentd.InitDefaultCompletionCmd()
	walk(consentd)
	mention := regexp.MustCompile("(?:^|[\\s`'(|])--([a-z][a-z-]+)")
	mentions := 0
	for _, pattern := range []string{
		"README.md", "CHANGELOG.md", "docs/*.md", "deploy/*.md", "deploy/*/*.*",
		"deploy/*/templates/*", "examples/*.md", "examples/*/*.md",
	} {
		files, err := filepath.Glob("../../../" + pattern)
		if err != nil {
			t.Fatal(err)
		}
		for _, file := range files {
			text, err := os.ReadFile(file)
			if err != nil {
				t.Fatal(err)
			}
			for _, found := range mention.FindAllStringSubmatch(string(text), -1) {
				mentions++
				if !slices.Contains(known, found[1]) {
					t.Errorf("%s mentions unknown flag --%s", file, found[1])
				}
			}
		}
	}
	if mentions < 100 {
		t.Errorf("found %d flag mentions, want at least 100", mentions)
	}
}
