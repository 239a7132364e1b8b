package cli

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// FlagGroup is a titled group of flags in the help.
type FlagGroup struct {
	title string
	Flags []string
}

var (
	freshnessFlags = FlagGroup{"Consistency flags", []string{"at-least", "fully-consistent"}}
	evidenceFlags  = FlagGroup{
		"Evidence flags", []string{"method", "notice-version", "proof", "source"},
	}
	securityFlags = FlagGroup{"Security flags", []string{
		"allow-unauthenticated-network-access", "callers", "pseudonym-key-file", "require-tenant",
		"tls-cert", "tls-client-ca", "tls-key",
	}}
	monitoringFlags = FlagGroup{"Monitoring flags", []string{
		"log-level", "ops-listen", "pprof", "ready-file", "trace-endpoint", "trace-sample-ratio",
	}}
	limitFlags = FlagGroup{"Limit and shutdown flags", []string{
		"drain-timeout", "max-connection-age", "max-in-flight", "max-staleness", "shutdown-delay",
	}}
	listFormatFlags = FlagGroup{"Input format flags", []string{
		"all-rows", "answers", "column", "column-means", "country", "date-order", "delimiter",
		"encoding", "format", "map", "status", "timezone",
	}}
)

// FlagGroups maps each command to its flag groups. Ungrouped flags are listed first in the help.
var FlagGroups = map[string][]FlagGroup{
	"check": {
		{"Consent string flags", []string{"gpc", "gpp", "gpp-sid", "tc-string", "vendor"}},
		freshnessFlags,
	},
	"subject": {
		{"Bulk export " +
			"flags", []string{"also-column", "column", "country", "ids", "skip"}}, freshnessFlags,
	},
	"segment": {freshnessFlags},
	"record": {
		evidenceFlags, {"Write flags", []string{"everywhere", "request-id", "strict"}},
	},
	"import": {listFormatFlags, evidenceFlags},
	"audit":  {listFormatFlags, evidenceFlags},
	"import-table": {
		{"Answer flags", []string{"answer", "map", "permission", "purpose", "skip", "value"}},
		{"Time flags", []string{
			"at", "chosen-at", "expires-at", "granted-at", "revoked-at", "timezone", "updated-at",
		}},
		{"Evidence flags", append([]string{"confirmed", "proof-column"}, evidenceFlags.Flags...)},
	},
	"serve": {
		{"Cluster flags", []string{
			"advertise", "allow-plaintext-peers", "bootstrap-expect", "election-timeout", "join",
			"join-only", "learner", "node-id", "peer-tls-ca", "peer-tls-cert", "peer-tls-key",
			"raft-listen", "raft-log-retention",
		}},
		{"Backup flags", []string{"backup-every", "backup-keep", "backup-to"}},
		securityFlags, monitoringFlags, limitFlags,
	},
	"sidecar": {
		{"Upstream flags", []string{
			"allow-plaintext-upstream", "upstream-tls-ca", "upstream-tls-cert", "upstream-tls-key",
			"upstream-tls-server-name", "upstream-token-file",
		}},
		securityFlags, monitoringFlags, limitFlags,
	},
	"bench": {
		{"Load flags", []string{
			"allowed", "arrivals", "callers", "closed", "connections", "new-visitors", "seed",
			"subjects", "warmup", "zipf",
		}},
		{"Server flags", []string{
			"ops", "pprof", "reach", "replicas", "server-max-in-flight", "server-processors", "sidecars",
		}},
	},
}

// sentenceEnd matches a sentence boundary.
var sentenceEnd = regexp.MustCompile(`[.?]\s+[A-Z]`)

// setHelp lays out each command's help: first sentence, examples, description, and grouped flags.
// It avoids text/template, which would disable the linker's dead-method elimination.
func setHelp(root *cobra.Command) {
	root.SetHelpFunc(func(cmd *cobra.Command, _ []string) {
		text := cmp.Or(cmd.Long, cmd.Short)
		end := len(text)
		if next := sentenceEnd.FindStringIndex(text); next != nil {
			end = next[0] + 1
		}
		if cmd.HasExample() {
			text = wrapParagraphs(text[:end]) + "\n\nExamples:\n" + cmd.Example + "\n\n" +
				wrapParagraphs(strings.TrimSpace(text[end:]))
			cmd.Example = ""
		}

		hideRefusedFlags(cmd)
		HideSwitchValues(cmd)
		usages := groupedFlagUsages(cmd)
		fmt.Fprintf(cmd.OutOrStdout(), "%s\n\n%s", strings.TrimSpace(text), strings.Replace(
			cmd.UsageString(), "Flags:\n"+strings.TrimRight(cmd.LocalFlags().FlagUsages(), "\n"),
			strings.TrimSpace(usages), 1))
	})
}

// HideSwitchValues keeps pflag from appending [=true|false] to a command's switches in its help.
// pflag does that for values with the method IsBoolFlag, which the wrapper lacks.
func HideSwitchValues(cmd *cobra.Command) {
	cmd.LocalFlags().VisitAll(func(flag *pflag.Flag) {
		if flag.Value.Type() == "bool" {
			flag.Value = struct{ pflag.Value }{flag.Value}
		}
	})
}

// groupedFlagUsages returns the help for a command's own flags: first the flags without a group,
// and then each group under its title.
func groupedFlagUsages(cmd *cobra.Command) string {
	path := strings.Fields(cmd.CommandPath())
	groups := FlagGroups[strings.TrimPrefix(path[min(1, len(path)-1)], "consentd-")]

	// sets[0] holds the ungrouped flags.
	sets := make([]pflag.FlagSet, len(groups)+1)
	cmd.LocalFlags().VisitAll(func(flag *pflag.Flag) {
		i := slices.IndexFunc(groups, func(g FlagGroup) bool {
			return slices.Contains(g.Flags, flag.Name)
		})
		sets[i+1].AddFlag(flag)
	})

	usages := "Flags:\n" + sets[0].FlagUsages()
	for i, group := range groups {
		if flags := sets[i+1].FlagUsages(); flags != "" {
			usages += "\n" + group.title + ":\n" + flags
		}
	}
	return usages
}

// wrapParagraphs rewraps text, except for paragraphs with an indented line.
func wrapParagraphs(text string) string {
	const width = 100
	paragraphs := strings.Split(text, "\n\n")
	for i, paragraph := range paragraphs {
		if strings.Contains("\n"+paragraph, "\n ") {
			continue
		}
		var b strings.Builder
		column := 0
		for _, word := range strings.Fields(paragraph) {
			switch {
			case column > 0 && column+1+len(word) > width:
				b.WriteByte('\n')
				column = 0
			case column > 0:
				b.WriteByte(' ')
				column++
			}
			b.WriteString(word)
			column += len(word)
		}
		paragraphs[i] = b.String()
	}
	return strings.Join(paragraphs, "\n\n")
}
