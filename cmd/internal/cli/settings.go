package cli

import (
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"os"
	"regexp"
	"slices"
	"strings"

	"github.com/consentd/consentd/internal/lib/suggest"
	"github.com/consentd/consentd/internal/lib/yamldoc"
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"go.yaml.in/yaml/v3"
)

// Prepare wires a root command to the context's streams and settings.
func (c *Context) Prepare(root *cobra.Command) {
	root.SilenceErrors, root.SilenceUsage = true, true
	root.SetIn(c.Stdin)
	root.SetOut(c.Stdout)
	root.SetErr(c.Stderr)

	root.SetFlagErrorFunc(func(_ *cobra.Command, err error) error {
		bad, found := errors.AsType[*pflag.InvalidValueError](err)
		if !found {
			return err
		}
		return UsageErrorf("--%s: %w", bad.GetFlag().Name,
			valueError(bad.GetFlag(), bad.GetValue(), bad.Unwrap()))
	})

	root.PersistentPreRunE = func(cmd *cobra.Command, _ []string) error {
		if err := checkRequiredFlags(cmd); err != nil {
			return err
		}
		if err := applySettings(c, root, cmd); err != nil {
			return err
		}
		warnMisspelledEnv(c, root, cmd)
		return checkRefusedFlags(cmd)
	}

	root.PersistentFlags().StringVar(&c.Config, "config", "", "YAML configuration `FILE`")
	setHelp(root)
}

// checkRequiredFlags returns an error for the first required flag that is missing. Cobra's own
// error would lack the flag's help.
func checkRequiredFlags(cmd *cobra.Command) (err error) {
	cmd.Flags().VisitAll(func(flag *pflag.Flag) {
		isRequired := len(flag.Annotations[cobra.BashCompOneRequiredFlag]) > 0
		if err == nil && isRequired && !flag.Changed {
			_, usage := pflag.UnquoteUsage(flag)
			err = UsageErrorf("missing --%s: %s", flag.Name, usage)
		}
	})
	return err
}

// applySettings fills unset flags from the environment, or else from the config file. This covers
// the global flags, the flags of serve, sidecar and console, and --callers. Per-invocation flags
// are excluded: `dry_run: true` in a file would silently disable every import.
func applySettings(c *Context, root, cmd *cobra.Command) error {
	known := SettingNames(root)
	environment := environmentSettings(c.Environ(), known)

	if path := environment["config"]; path != "" && !cmd.Flags().Changed("config") {
		c.Config = path
	}
	var fromFile map[string]yaml.Node
	if c.Config != "" {
		var err error
		if fromFile, err = readSettings(c.Config, known); err != nil {
			return err
		}
	}

	for _, flag := range unsetSettings(cmd, known) {
		name := settingName(flag.Name)
		if value, found := environment[name]; found {
			if err := setFlag(flag, value); err != nil {
				return UsageErrorf("%s: %w", EnvironmentPrefix+strings.ToUpper(name), err)
			}
		} else if err := setFlagFromFile(flag, fromFile[name]); err != nil {
			return UsageErrorf("%s: %s: %w", c.Config, name, err)
		}
	}

	if c.Timeout <= 0 && cmd.Flag("timeout") != nil {
		return UsageErrorf("--timeout %s must be greater than 0s", c.Timeout)
	}
	return nil
}

// environmentSettings returns the values of the known settings in the environment, by name. Other
// variables are ignored: Kubernetes sets some for a service named consentd.
func environmentSettings(variables, known []string) map[string]string {
	settings := map[string]string{}
	for _, variable := range variables {
		key, value, _ := strings.Cut(variable, "=")
		name := strings.ToLower(strings.TrimPrefix(key, EnvironmentPrefix))
		if slices.Contains(known, name) && key == EnvironmentPrefix+strings.ToUpper(name) {
			settings[name] = value
		}
	}
	return settings
}

// readSettings parses a config file. It rejects unknown keys, which may be typos.
func readSettings(path string, known []string) (map[string]yaml.Node, error) {
	text, err := os.ReadFile(path)
	if err != nil {
		return nil, UsageErrorf("failed to read the settings in %s: %w", path, err)
	}

	// Nodes keep the values as they are written: the tenant 0010 isn't the number 8.
	var settings map[string]yaml.Node
	root, fault := yamldoc.Read(text)
	if fault != nil {
		return nil, UsageErrorf("failed to read the settings in %s:%d: %s", path, fault.Line,
			fault.Message)
	}
	if root == nil {
		return nil, nil
	}
	if err := root.Decode(&settings); err != nil {
		return nil, UsageErrorf("failed to read the settings in %s: %w", path, err)
	}

	for _, key := range slices.Sorted(maps.Keys(settings)) {
		// Settings are flat. Report the first nested key with its parent, such as tls.cert.
		if nested := settings[key]; nested.Kind == yaml.MappingNode && len(nested.Content) > 0 {
			key += "." + nested.Content[0].Value
		}
		if key == "config" || !slices.Contains(known, key) {
			return nil, UsageErrorf("%s: unknown setting %q: choose %s", path, key,
				strings.Join(Without(known, []string{"config"}), ", "))
		}
	}
	return settings, nil
}

// unsetSettings returns a command's configurable flags that weren't set on the command line.
func unsetSettings(cmd *cobra.Command, known []string) []*pflag.Flag {
	dev := cmd.Flags().Lookup("dev")
	isDev := dev != nil && dev.Value.String() == "true"

	var unset []*pflag.Flag
	cmd.Flags().VisitAll(func(flag *pflag.Flag) {
		if _, isFlagOnly := flag.Annotations[FlagOnly]; isFlagOnly {
			return
		}
		// --dev ignores the settings of serve, which are meant for a real server.
		if isDev && cmd.LocalNonPersistentFlags().Lookup(flag.Name) != nil {
			return
		}
		if !flag.Changed && slices.Contains(known, settingName(flag.Name)) {
			unset = append(unset, flag)
		}
	})
	return unset
}

// nonSidecarSettings lists the settings that the sidecar doesn't use. consentd-sidecar accepts and
// ignores them, so that all commands can share one config file.
const nonSidecarSettings = "advertise allow_plaintext_peers backup_every backup_keep backup_to " +
	"bootstrap_expect country data_dir dev election_timeout hold_upgrade join join_only " +
	"learner max_connection_age no_browser node_id peer_tls_ca peer_tls_cert peer_tls_key " +
	"policy pseudonym_key_file raft_listen raft_log_retention timezone"

// SettingNames returns the config file's keys. Environment variables use them in uppercase.
func SettingNames(root *cobra.Command) []string {
	var names []string
	add := func(flag *pflag.Flag) { names = append(names, settingName(flag.Name)) }
	root.Flags().VisitAll(add) // for consentd-sidecar, which has no subcommands
	root.PersistentFlags().VisitAll(add)
	for _, command := range root.Commands() {
		switch command.Name() {
		case "serve", "sidecar", "console":
			command.Flags().VisitAll(add)
		case "caller":
			command.PersistentFlags().VisitAll(add)
		}
	}
	if !root.HasSubCommands() {
		names = append(names, strings.Fields(nonSidecarSettings)...)
	}
	slices.Sort(names)
	return Without(slices.Compact(names), []string{"help", "version"})
}

func settingName(flag string) string { return strings.ReplaceAll(flag, "-", "_") }

// setFlag sets flag from a single value. The items of a list are comma-separated.
func setFlag(flag *pflag.Flag, text string) error {
	if list, ok := flag.Value.(pflag.SliceValue); ok {
		return list.Replace(strings.Split(text, ","))
	}
	if err := flag.Value.Set(text); err != nil {
		return valueError(flag, text, err)
	}
	return nil
}

// setFlagFromFile sets flag from a value of the config file, unless the value is missing or null.
func setFlagFromFile(flag *pflag.Flag, value yaml.Node) error {
	if value.Kind == yaml.AliasNode {
		value = *value.Alias
	}
	list, takesList := flag.Value.(pflag.SliceValue)

	switch {
	case value.IsZero(), value.ShortTag() == "!!null":
		return nil
	case value.Kind == yaml.ScalarNode:
		return setFlag(flag, value.Value)
	case value.Kind == yaml.MappingNode:
		return errors.New("expected a single value, got a mapping")
	}

	var items []string
	switch err := value.Decode(&items); {
	case !takesList:
		return fmt.Errorf("expected a single value, got the list %v", items)
	case err != nil:
		return err
	case len(items) == 0:
		return errors.New("the list is empty: add a value, or remove the setting")
	}
	return list.Replace(items)
}

// Kubernetes injects environment variables for each Service in the namespace. For a Service named
// consentd or consentd-peers, they collide with the CONSENTD_ prefix. An injected CONSENTD_PORT can
// be recognized by its URL scheme.
var (
	serviceVariable = regexp.MustCompile(
		`^CONSENTD_([A-Z0-9_]+_)?(SERVICE_(HOST|PORT(_[A-Z0-9_]+)?)|PORT_\d+_(TCP|UDP|SCTP)(_(PROTO|PORT|ADDR))?)$`,
	)
	serviceAddress = regexp.MustCompile(`^CONSENTD_([A-Z0-9_]+_)?PORT=(tcp|udp|sctp)://`)
)

// warnMisspelledEnv warns about environment variables that look like misspelled settings.
func warnMisspelledEnv(c *Context, root, cmd *cobra.Command) {
	known := SettingNames(root)
	for _, variable := range c.Environ() {
		key, _, _ := strings.Cut(variable, "=")
		name, ours := strings.CutPrefix(key, EnvironmentPrefix)
		if !ours || serviceVariable.MatchString(key) || serviceAddress.MatchString(variable) {
			continue
		}

		nearest := nearestSetting(strings.ToLower(name), known)
		if nearest == "" || key == EnvironmentPrefix+strings.ToUpper(nearest) {
			continue
		}

		text := fmt.Sprintf(
			"ignoring unknown setting %s: did you mean %s%s?", key, EnvironmentPrefix,
			strings.ToUpper(nearest),
		)
		if serves := cmd.Flag("ops-listen") != nil; serves {
			c.NewLogger(slog.LevelInfo).Warn(text)
		} else {
			fmt.Fprintf(c.Stderr, "consentd: warning: %s\n", text)
		}
	}
}

// nearestSetting returns the setting that a name resembles, or "". It tries similar spellings
// first, and then prefix matches in either direction.
func nearestSetting(name string, known []string) string {
	if nearest := suggest.Nearest(name, known); nearest != "" {
		return nearest
	}

	const shortestPrefix = 4
	for _, setting := range known {
		isPrefix := strings.HasPrefix(name, setting) || strings.HasPrefix(setting, name)
		if isPrefix && min(len(name), len(setting)) >= shortestPrefix {
			return setting
		}
	}
	return ""
}

// valueError returns a readable error for an invalid flag value. Errors from this package's own
// flag types need no rewording.
func valueError(flag *pflag.Flag, value string, err error) error {
	switch kind := flag.Value.Type(); {
	case kind == "duration":
		return fmt.Errorf("invalid duration %q: add a unit, such as 500ms, 10s or 1m", value)
	case kind == "uint32" || kind == "int64" || kind == "int":
		return fmt.Errorf("invalid number %q: use digits only, such as 3", value)
	case kind == "bool":
		return fmt.Errorf("invalid boolean %q: use true or false", value)
	case flag.Name == "log-level":
		return fmt.Errorf("invalid log level %q: choose debug, info, warn or error", value)
	}
	return err
}
