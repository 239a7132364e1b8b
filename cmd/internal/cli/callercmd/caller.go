// Package callercmd implements the caller command.
package callercmd

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/server/callers"
)

type callerFlags struct {
	*cli.Context
	file      string // the callers file
	entry     callers.Entry
	revokeOld bool
}

// NewCommand returns the caller command.
func NewCommand(c *cli.Context) *cobra.Command {
	f := &callerFlags{Context: c}
	group := cli.NewGroup("caller", "Manage callers and roles (authentication, authorization)",
		f.addCommand(),
		f.command(cobra.Command{
			Use:   "list",
			Short: "List callers",
			Long: "List the callers in the callers file. Each token is shown as the first " +
				"eight hex digits of its SHA-256 hash.",
			Example: "  consentd caller list --callers /etc/consentd/callers.yaml",
			Args:    cli.NoArguments,
		}, f.list), f.rotateCommand(),
		f.command(cobra.Command{
			Use:   "remove NAME",
			Short: "Remove a caller",
			Long: "Remove a caller from the callers file. The comment directly above its " +
				"entry is also removed. Servers reject the caller once they have the new file.",
			Example: "  consentd caller remove shop-web",
			Args:    callerName,
		}, f.remove))
	group.PersistentFlags().StringVar(&f.file, "callers", "", "callers `FILE` that the servers use")
	return group
}

// command builds a subcommand with at most one argument. It rejects global flags that are easily
// confused with the subcommand's flags.
func (f *callerFlags) command(cmd cobra.Command, run func(name string) error) *cobra.Command {
	cmd.Annotations = cli.RefusedFlags(map[string]string{
		"tenant": "use --tenants for the tenants of the caller",
		"cert":   "use --certificate for the name in a caller's certificate",
	})
	cmd.RunE = f.WrapRun(func(_ *cobra.Command, args []string) error {
		if f.file == "" {
			return cli.UsageErrorf("no callers file: set --callers FILE or CONSENTD_CALLERS")
		}
		return run(strings.Join(args, ""))
	})
	return &cmd
}

func (f *callerFlags) addCommand() *cobra.Command {
	cmd := f.command(cobra.Command{
		Use:   "add NAME",
		Short: "Add a caller and print its token",
		Long: `Add a caller to the callers file and print its token. Save the token now: the file
stores only its hash, so it can't be shown again. The file is created if it doesn't exist, and
servers that use it accept the new caller within a second of receiving it.

With --certificate, no token is created. The caller instead authenticates with a client
certificate that contains the given name (mTLS).

Roles:
  check-only    only run checks
  check         run checks, and call RecordUses
  forms         record forms, opt-outs, links and consent strings, but lift no opt-out
  record        record and import events, except erasures, and undo imports
  refuse        record only blocking events, such as withdrawals and objections
  read          read records, histories, explanations and policies
  erase-person  erase named ids
  erase         erase people, also in imports, and remove tenants
  policy        read and apply policies
  operate       manage the cluster and its backups (for operators)
  observe       read the cluster status and metrics
  back-up       take backups
  follow        follow the change stream (for sidecars and in-process caches)

Two shorthands expand to the roles that console users need:
  officer    ` + strings.Join(roleShorthands["officer"], ", ") + `
  marketing  ` + strings.Join(roleShorthands["marketing"], ", "),
		Example: `  consentd caller add shop-web --role check-only,forms --callers callers.yaml > shop-web.token
  consentd caller add mara --role officer
  consentd caller add sidecar-7 --role check-only,follow --expires 2027-06-30
  consentd caller add crm --role check,record,read --certificate spiffe://shop.example/crm`,
		Args: callerName,
	}, f.add)

	flags := cmd.Flags()
	flags.StringSliceVar(&f.entry.Roles, "role", nil,
		"roles to grant, as `ROLE,...`: "+strings.Join(callers.RoleNames(), ", ")+
			", officer, marketing")
	flags.StringSliceVar(&f.entry.Tenants, "tenants", nil,
		"restrict the caller to these tenants, as `NAME,...` (default: all tenants)")
	cobra.CheckErr(flags.SetAnnotation("tenants", cli.FlagOnly, []string{}))
	flags.StringVar(&f.entry.Expires, "expires", "",
		"`TIME` at which the token expires, such as 2027-06-30 (default: never)")
	flags.StringVar(&f.entry.Certificate, "certificate", "",
		"URI or DNS `NAME` in the caller's client certificate, for mTLS")
	flags.Int64Var(&f.entry.MaxChecksPerSecond, "max-checks-per-second", 0,
		"rate limit for this caller, enforced separately by each server (default: no limit)")
	return cmd
}

// roleShorthands maps the --role shorthands for console users to their roles.
var roleShorthands = map[string][]string{
	"officer":   {"check", "record", "read", "erase", "observe"},
	"marketing": {"check", "refuse", "read"},
}

func (f *callerFlags) rotateCommand() *cobra.Command {
	cmd := f.command(cobra.Command{
		Use:   "rotate NAME",
		Short: "Rotate a caller's token",
		Long: `Create a new token for a caller and print it. The old tokens remain valid, so you
can rotate without downtime:

  1. Write the new token to a temporary file.
  2. Once every server has the new callers file, move the token to the application's token file.
  3. Run the command again with --revoke-old, which keeps only the newest token and creates none.`,
		Example: `  consentd caller rotate shop-web > new.token

Once every server has the callers file:
  mv new.token shop-web.token
  consentd caller rotate shop-web --revoke-old`,
		Args: callerName,
	}, f.rotate)

	cmd.Flags().BoolVar(&f.revokeOld, "revoke-old", false,
		"revoke all tokens except the newest; use once the application has switched to it")
	return cmd
}

// rotate issues a new token for a caller. With --revoke-old, it revokes the older tokens instead.
func (f *callerFlags) rotate(name string) error {
	if f.revokeOld {
		return f.revoke(name)
	}

	token := callers.NewToken()
	out, err := f.edit(name, func(text []byte, now time.Time, _ callerOutput) ([]byte, error) {
		return callers.AddToken(text, name, token, now)
	})
	if err != nil {
		return err
	}

	if old := out.Hashes[1:]; len(old) > 0 {
		f.Messagef("consentd: created token %s for %s. Previous tokens (%s) remain valid. After "+
			"updating the application, run 'consentd caller rotate %s --revoke-old'",
			tokenNames(out.Hashes[:1]), name, tokenNames(old), name)
	} else {
		f.Messagef("consentd: created token %s for %s", tokenNames(out.Hashes), name)
	}
	return f.printToken(out, token)
}

func callerName(_ *cobra.Command, args []string) error {
	if len(args) != 1 {
		return cli.UsageErrorf("expected one caller, such as shop-web")
	}
	if err := callers.CheckName(args[0]); err != nil {
		return cli.UsageErrorf("%w", err)
	}
	return nil
}

type callerOutput struct {
	Name         string   `json:"name"`
	Roles        []string `json:"roles"`
	Tenants      []string `json:"tenants"` // null for all
	Certificates []string `json:"certificates"`
	Expires      *string  `json:"expires"`
	Expired      bool     `json:"expired"`
	Hashes       []string `json:"token_sha256"` // newest first
	Token        string   `json:"token,omitempty"`

	MaxChecksPerSecond *int64 `json:"max_checks_per_second"` // null if unlimited
}

// newCallerOutput describes a caller. It returns the zero value for an unknown name.
func newCallerOutput(list *callers.List, name string) callerOutput {
	caller := list.ByName(name)
	if caller == nil {
		return callerOutput{}
	}
	out := callerOutput{
		Name:         name,
		Roles:        caller.Roles.Names(),
		Tenants:      caller.Tenants,
		Certificates: append([]string{}, caller.Certificates...),
		Hashes:       caller.TokenHashes(),
		Expired:      list.HasExpired(caller),
	}
	if !caller.Expires.IsZero() {
		out.Expires = new(cli.TimeText(caller.Expires))
	}
	if caller.MaxChecksPerSecond > 0 {
		out.MaxChecksPerSecond = &caller.MaxChecksPerSecond
	}
	return out
}

// tokenNames identifies tokens by their hash prefixes.
func tokenNames(hashes []string) string {
	var names []string
	for _, hash := range hashes {
		names = append(names, hash[:8])
	}
	return strings.Join(names, ", ")
}

func (f *callerFlags) add(name string) error {
	if len(f.entry.Roles) == 0 {
		return cli.UsageErrorf("no role for %s: set --role to one or more of %s", name,
			strings.Join(callers.RoleNames(), ", "))
	}
	if end, err := callers.ParseExpiry(f.entry.Expires); err == nil && !end.After(time.Now()) {
		return cli.UsageErrorf("--expires %s is in the past: use a later date, or omit it",
			f.entry.Expires)
	}

	roles := expandRoleShorthands(f.entry.Roles, f.entry.Tenants != nil)
	f.entry.Name = name
	f.entry.Roles = roles
	if f.entry.Certificate == "" {
		f.entry.Token = callers.NewToken()
	}

	// Validate the entry against an empty file first, to distinguish flag errors from file errors.
	if _, err := callers.Add(nil, f.entry, time.Now()); err != nil {
		return cli.UsageErrorf("%w", err)
	}

	created := false
	out, err := f.edit(name, func(text []byte, now time.Time, _ callerOutput) ([]byte, error) {
		created = text == nil
		return callers.Add(text, f.entry, now)
	})
	if err != nil {
		return err
	}

	if created {
		f.Messagef("consentd: created %s: pass it to every server with --callers", f.file)
	}
	if f.entry.Certificate != "" {
		f.Messagef("consentd: added %s, which authenticates with its certificate", name)
		return f.Print(out, func(io.Writer) {})
	}

	use := "write it to a file that only the application can read, and pass that file with " +
		"--token-file"
	if slices.Contains(roles, "read") {
		use += ". The token also works for signing in to the console"
	}
	f.Messagef("consentd: added %s. Its token is shown only once: %s", name, use)
	return f.printToken(out, f.entry.Token)
}

// expandRoleShorthands expands the shorthands in --role, and removes duplicates.
func expandRoleShorthands(given []string, hasSomeTenants bool) []string {
	var roles []string
	for _, name := range given {
		expanded, isJob := roleShorthands[name]
		if !isJob {
			expanded = []string{name}
		}

		for _, role := range expanded {
			// The observe role is cluster-wide, so a tenant-scoped caller can't have it.
			isLeftOut := isJob && role == "observe" && hasSomeTenants
			if !isLeftOut && !slices.Contains(roles, role) {
				roles = append(roles, role)
			}
		}
	}
	return roles
}

// printToken prints only the token, so that the output can be redirected to a file.
func (f *callerFlags) printToken(out callerOutput, token string) error {
	out.Token = token
	if err := f.Print(out, func(w io.Writer) { fmt.Fprintln(w, token) }); err != nil {
		return fmt.Errorf("failed to print the token for %s: %w: create a new one with "+
			"'consentd caller rotate %[1]s'", out.Name, err)
	}
	return nil
}

func (f *callerFlags) revoke(name string) error {
	var before callerOutput
	out, err := f.edit(name, func(text []byte, now time.Time, old callerOutput) ([]byte, error) {
		if before = old; len(old.Hashes) == 1 {
			return nil, fmt.Errorf("%s has only one token, so nothing was revoked: run "+
				"'consentd caller rotate %s' first, and switch the application to the new "+
				"token", name, name)
		}
		return callers.RevokeOldTokens(text, name, now)
	})
	if err != nil {
		return err
	}
	return f.Print(out, func(w io.Writer) {
		fmt.Fprintf(w, "%s: kept token %s, revoked %s\n", name, tokenNames(out.Hashes),
			tokenNames(before.Hashes[len(out.Hashes):]))
	})
}

func (f *callerFlags) remove(name string) error {
	var removed callerOutput
	_, err := f.edit(name, func(text []byte, now time.Time, old callerOutput) ([]byte, error) {
		removed = old
		return callers.Remove(text, name, now)
	})
	if err != nil {
		return err
	}
	return f.Print(removed, func(w io.Writer) { fmt.Fprintf(w, "removed %s\n", name) })
}

// edit rewrites the callers file with the change callback, which receives the file's content and
// the caller's old entry. It returns the new entry. A missing file is an error, except for the add
// command, where the content is nil.
func (f *callerFlags) edit(
	name string, change func(text []byte, now time.Time, old callerOutput) ([]byte, error),
) (out callerOutput, err error) {
	now := time.Now()
	err = callers.EditFile(f.file, func(text []byte) ([]byte, error) {
		if text == nil && f.entry.Name == "" {
			return nil, fmt.Errorf("%s: %w: create it with 'consentd caller "+
				"add'", f.file, fs.ErrNotExist)
		}
		var old callerOutput
		// Ignore a parse error here, because the change callback reports it.
		if list, err := callers.Parse(text, now); err == nil {
			old = newCallerOutput(list, name)
		}
		edited, err := change(text, now, old)
		if err != nil {
			return nil, f.fileError(err)
		}
		list, err := callers.Parse(edited, now)
		if err == nil {
			out = newCallerOutput(list, name)
		}
		return edited, err
	})
	return out, err
}

// fileError adds the file name to a validation error.
func (f *callerFlags) fileError(err error) error {
	if _, isFaulty := errors.AsType[*callers.FileError](err); isFaulty {
		return fmt.Errorf("invalid callers file %s, nothing was changed:\n%w", f.file, err)
	}
	return err
}

func (f *callerFlags) list(string) error {
	text, err := callers.ReadFile(f.file)
	if err != nil {
		return fmt.Errorf("failed to read the callers file: %w", err)
	}
	list, err := callers.Parse(text, time.Now())
	if err != nil {
		return f.fileError(err)
	}

	all := []callerOutput{}
	for _, caller := range list.All() {
		all = append(all, newCallerOutput(list, caller.Name))
	}

	return f.Print(cli.Object{{Name: "callers", Value: all}}, func(w io.Writer) {
		fmt.Fprintln(w, "NAME\tROLES\tTENANTS\tTOKENS\tCERTIFICATE\tEXPIRES\tMAX CHECKS/S")
		for _, o := range all {
			expires := cli.ValueOrDash(o.Expires)
			if o.Expired {
				expires += " (expired)"
			}
			tenants := "all"
			if o.Tenants != nil {
				tenants = strings.Join(o.Tenants, ", ")
			}

			fmt.Fprintf(w, "%s\t%s\t%s\t%s\t%s\t%s\t%s\n", o.Name, strings.Join(o.Roles, ", "),
				tenants, cli.OrDash(tokenNames(o.Hashes)), cli.OrDash(strings.Join(o.Certificates, ", ")),
				expires, cli.ValueOrDash(o.MaxChecksPerSecond))
		}
	})
}
