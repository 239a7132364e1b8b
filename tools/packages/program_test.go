package main

import (
	"bytes"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"
)

func TestManualHasAllCommands(t *testing.T) {
	const flags = "Flags:\n  -h, --help   help\n"
	helps := map[string]string{
		// Commands are listed under their group headings or under cobra's default heading.
		"--help": "Examples:\n  consentd check ID\n\nUsage:\n  consentd [flags]\n  consentd [command]\n\n" +
			"Check and record:\n  check   Check\n\nOperate:\n  policy  Manage policies\n\n" +
			"Additional Commands:\n  help    Help\n\n" + flags,
		"policy --help": "Usage:\n  consentd policy [command]\n\n" +
			"Available Commands:\n  apply   Apply a policy\n\n" + flags,
		"check --help":        "Usage:\n  consentd check ID [flags]\n\n" + flags,
		"policy apply --help": "Usage:\n  consentd policy apply FILE [flags]\n\n" + flags,
	}

	var page bytes.Buffer
	err := writeManual(&page, func(args ...string) ([]byte, error) {
		help, exists := helps[strings.Join(args, " ")]
		if !exists {
			return nil, fmt.Errorf("unknown command %q", args)
		}
		return []byte(help), nil
	})
	if err != nil {
		t.Fatal(err)
	}

	got := regexp.MustCompile(`(?m)^\.SH .*`).FindAllString(page.String(), -1)
	want := []string{
		".SH CONSENTD", ".SH CONSENTD CHECK", ".SH CONSENTD POLICY", ".SH CONSENTD POLICY APPLY",
	}
	if !slices.Equal(got, want) {
		t.Errorf("man page sections = %q, want %q", got, want)
	}
}
