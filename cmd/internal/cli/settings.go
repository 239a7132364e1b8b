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

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"go.yaml.in/yaml/v3"

	"github.com/consentd/consentd/consent"
)

// Prepare gives the root command of a program the streams and the settings of this run.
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
	root.PersistentPreRunE = func(cmd *cobra.Command, _ []string) (err error) {
		cmd.Flags().VisitAll(func(flag *pflag.Flag) { // cobra's error would lack the help
			if err == nil && !flag.Changed &&
				len(flag.Annotations[cobra.BashCompOneRequiredFlag]) > 0 {
				_, usage := pflag.UnquoteUsage(flag)
				err = UsageErrorf("--%s is missing: %s", flag.Name, usage)
			}
		})
		if err != nil {
			return err
		}
		if err := applySettings(c, root, cmd); err != nil {
			return err
		}
		warnOfMisspelt(c, root, cmd)
		return nil
	}
	root.PersistentFlags().StringVar(&c.Config, "config", "", "YAML `FILE` with settings")
	setHelp(root)
}

// applySettings sets each flag that wasn't given from the environment, else from the file. This
// covers the global flags, those of serve, sidecar and console, and --callers. Flags of a single
// call are excluded: `dry_run: true` in a file would silently disable every import.
func applySettings(c *Context, root, cmd *cobra.Command) error {
	known := SettingNames(root)
	// Other variables are ignored: Kubernetes sets some for a service named consentd.
	environment := map[string]string{}
	for _, variable := range c.Environ() {
		key, value, _ := strings.Cut(variable, "=")
		name := strings.ToLower(strings.TrimPrefix(key, EnvironmentPrefix))
		if slices.Contains(known, name) && key == EnvironmentPrefix+strings.ToUpper(name) {
			environment[name] = value
		}
	}
	if path := environment["config"]; path != "" && !cmd.Flags().Changed("config") {
		c.Config = path
	}
	var fromFile map[string]any
	if c.Config != "" {
		text, err := os.ReadFile(c.Config)
		if err == nil {
			err = yaml.Unmarshal(text, &fromFile)
		}
		if err != nil {
			return UsageErrorf("failed to read the settings in %s: %w", c.Config, err)
		}
	}
	for _, key := range slices.Sorted(maps.Keys(fromFile)) { // an unknown one may be misspelt
		if nested, _ := fromFile[key].(map[string]any); len(nested) > 0 {
			key += "." + slices.Min(slices.Collect(maps.Keys(nested)))
		}
		if key == "config" || !slices.Contains(known, key) {
			return UsageErrorf("%s: unknown setting %q: choose %s", c.Config, key,
				strings.Join(Without(known, []string{"config"}), ", "))
		}
	}
	var faults error
	dev := cmd.Flags().Lookup("dev") // the settings of serve are for other servers then
	isDev := dev != nil && dev.Value.String() == "true"
	cmd.Flags().VisitAll(func(flag *pflag.Flag) {
		name := settingName(flag.Name)
		_, single := flag.Annotations[OfOneCall]
		single = single || isDev && cmd.LocalNonPersistentFlags().Lookup(flag.Name) != nil
		if flag.Changed || faults != nil || single || !slices.Contains(known, name) {
			return
		}
		if value, found := environment[name]; found {
			if err := setFlag(flag, value); err != nil {
				faults = UsageErrorf("%s: %w", EnvironmentPrefix+strings.ToUpper(name), err)
			}
		} else if err := setFlag(flag, fromFile[name]); err != nil {
			faults = UsageErrorf("%s: %s: %w", c.Config, name, err)
		}
	})
	if faults == nil && c.Timeout <= 0 && cmd.Flag("timeout") != nil {
		return UsageErrorf("--timeout %s must be greater than 0s", c.Timeout)
	}
	return faults
}

// settingsOfOthers are the settings that only other commands than sidecar have. The program
// consentd-sidecar passes over them, because all commands can share one file.
const settingsOfOthers = "advertise allow_plaintext_peers backup_every backup_keep backup_to " +
	"bootstrap_expect country data_dir dev election_timeout join learner max_connection_age " +
	"no_browser node_id peer_tls_ca peer_tls_cert peer_tls_key policy pseudonym_key_file " +
	"raft_listen raft_log_retention timezone"

// SettingNames returns the keys of the file. The environment has them in upper case.
func SettingNames(root *cobra.Command) []string {
	var names []string
	add := func(flag *pflag.Flag) { names = append(names, settingName(flag.Name)) }
	root.Flags().VisitAll(add) // those of a program with a single command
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
		names = append(names, strings.Fields(settingsOfOthers)...)
	}
	slices.Sort(names)
	return Without(slices.Compact(names), []string{"help", "version"})
}

func settingName(flag string) string { return strings.ReplaceAll(flag, "-", "_") }

// setFlag sets a flag to a value from the environment, where commas separate lists, or from a file.
func setFlag(flag *pflag.Flag, value any) error {
	switch value := value.(type) {
	case nil:
		return nil
	case []any:
		list, ok := flag.Value.(pflag.SliceValue)
		if !ok {
			return fmt.Errorf("%v is a list, and must be a single value", value)
		}
		if len(value) == 0 {
			return errors.New("the list is empty: add a value, or remove the setting")
		}
		items := make([]string, 0, len(value))
		for _, item := range value {
			items = append(items, fmt.Sprint(item))
		}
		return list.Replace(items)
	case map[string]any, map[any]any:
		return fmt.Errorf("%v has nested settings, and must be a single value", value)
	default:
		text := fmt.Sprint(value)
		if list, ok := flag.Value.(pflag.SliceValue); ok {
			return list.Replace(strings.Split(text, ","))
		}
		if err := flag.Value.Set(text); err != nil {
			return valueError(flag, text, err)
		}
		return nil
	}
}

// Kubernetes sets variables for each service in the namespace of a container. For a service named
// consentd or consentd-peers, they have the prefix of settings. Unlike a setting, CONSENTD_PORT
// then has a URL scheme.
var (
	serviceVariable = regexp.MustCompile(
		`^CONSENTD_([A-Z0-9_]+_)?(SERVICE_(HOST|PORT(_[A-Z0-9_]+)?)|PORT_\d+_(TCP|UDP|SCTP)(_(PROTO|PORT|ADDR))?)$`,
	)
	serviceAddress = regexp.MustCompile(`^CONSENTD_([A-Z0-9_]+_)?PORT=(tcp|udp|sctp)://`)
)

// warnOfMisspelt warns of variables that aren't settings but resemble one.
func warnOfMisspelt(c *Context, root, cmd *cobra.Command) {
	known := SettingNames(root)
	for _, variable := range c.Environ() {
		key, _, _ := strings.Cut(variable, "=")
		name, ours := strings.CutPrefix(key, EnvironmentPrefix)
		if !ours || serviceVariable.MatchString(key) || serviceAddress.MatchString(variable) {
			continue
		}
		name = strings.ToLower(name)
		nearest := consent.Nearest(name, known)
		for _, setting := range known {
			const leastPart = 4
			if nearest == "" && min(len(name), len(setting)) >= leastPart &&
				(strings.HasPrefix(name, setting) || strings.HasPrefix(setting, name)) {
				nearest = setting
			}
		}
		if nearest == "" || key == EnvironmentPrefix+strings.ToUpper(nearest) {
			continue
		}
		text := fmt.Sprintf(
			"%s isn't a setting, and is ignored: did you mean %s%s?", key, EnvironmentPrefix,
			strings.ToUpper(nearest),
		)
		if serves := cmd.Flag("ops-listen") != nil; serves {
			c.NewLogger(slog.LevelInfo).Warn(text)
		} else {
			fmt.Fprintf(c.Stderr, "consentd: warning: %s\n", text)
		}
	}
}

// valueError returns the message for an invalid value. Flags with a type of this package already
// have a clear one.
func valueError(flag *pflag.Flag, value string, err error) error {
	switch kind := flag.Value.Type(); {
	case kind == "duration":
		return fmt.Errorf("%q is not a duration: add a unit, such as 500ms, 10s or 1m", value)
	case kind == "uint32" || kind == "int64" || kind == "int":
		return fmt.Errorf("%q is not a valid number: use digits only, such as 3", value)
	case kind == "bool":
		return fmt.Errorf("%q is neither true nor false", value)
	case flag.Name == "log-level":
		return fmt.Errorf("%q is not a log level: choose debug, info, warn or error", value)
	}
	return err
}
