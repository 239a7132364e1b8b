package e2e

import (
	"fmt"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"go.yaml.in/yaml/v3"

	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/cmd/internal/cli/root"
	"github.com/consentd/consentd/internal/test/testpage"
)

const commandsHeader = `# Commands and flags

A command's help has its full description and examples. [Command-line conventions](cli.md) covers
exit codes, configuration and JSON output. Subcommands inherit the flags of
[consentd](#consentd) and of their group. Servers reject the flags that configure a client.

| Command | Description |
|---|---|
`

func TestReferenceOfCommands(t *testing.T) {
	var index, sections strings.Builder
	var describe func(*cobra.Command)
	describe = func(cmd *cobra.Command) {
		name := cmd.CommandPath()
		fmt.Fprintf(&index, "| [%s](#%s) | %s |\n",
			name, strings.ReplaceAll(name, " ", "-"), cmd.Short)

		cli.HideSwitchValues(cmd)
		flags := cmd.LocalFlags().FlagUsagesWrapped(100)
		fmt.Fprintf(&sections, "\n## %s\n\n%s.\n\n```text\n%s\n```\n",
			name, cmd.Short, strings.TrimSpace(cmd.UseLine()+"\n\n"+flags))

		for _, sub := range cmd.Commands() {
			if !sub.Hidden {
				describe(sub)
			}
		}
	}

	consentd := root.NewCommand(&cli.Context{})
	consentd.InitDefaultCompletionCmd()
	describe(consentd)

	page := commandsHeader + index.String() + sections.String()
	testpage.Check(t, "../../../docs/commands.md", page, *update)
}

const portsHeader = `# Ports

All ports use TCP. "Packaged" is the setting in the [deb and rpm packages](../deploy/README.md).
Replicas must reach each other's gRPC and Raft ports, and sidecars the replicas' gRPC port.
A sidecar in a pod has [other addresses](sidecar.md#listen-addresses).

| Flag | Default | Packaged | Description |
|---|---|---|---|
`

func TestReferenceOfPorts(t *testing.T) {
	packagedFiles := map[string]string{
		"serve": "consentd.yaml", "sidecar": "sidecar.yaml", "console": "console.yaml",
	}

	page := portsHeader
	for _, cmd := range root.NewCommand(&cli.Context{}).Commands() {
		if cmd.Flag("listen") == nil {
			continue
		}

		var packaged map[string]any
		file := "deploy/systemd/" + packagedFiles[cmd.Name()]
		if err := yaml.Unmarshal([]byte(readCheckout(t, file)), &packaged); err != nil {
			t.Fatalf("Unmarshal(%s) = %v, want nil", file, err)
		}

		cmd.LocalFlags().VisitAll(func(flag *pflag.Flag) {
			if strings.HasSuffix(flag.Name, "listen") {
				setting := packaged[strings.ReplaceAll(flag.Name, "-", "_")]
				page += fmt.Sprintf("| `%s --%s` | %s | %s | %s |\n", cmd.Name(), flag.Name,
					addressCell(flag.DefValue), addressCell(setting), flag.Usage)
			}
		})
	}
	testpage.Check(t, "../../../docs/ports.md", page, *update)
}

// addressCell formats an address, or a list of addresses, for a table.
func addressCell(value any) string {
	if value == nil || value == "" {
		return "not set"
	}
	return "`" + strings.ReplaceAll(strings.Trim(fmt.Sprint(value), "[]"), " ", "`, `") + "`"
}
