package cli

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strings"

	"github.com/consentd/consentd/client"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/apierrors"
	"github.com/consentd/consentd/internal/lib/suggest"
	"github.com/consentd/consentd/internal/lib/yamlfile"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/impact"
	"github.com/consentd/consentd/internal/rules/policy"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"google.golang.org/grpc/status"
)

// Policy returns the given version of the tenant's policy. Version 0 means the latest.
func (c *Context) Policy(ctx context.Context, version int64) (pol *consentv1.Policy, err error) {
	err = c.Call(ctx, func(ctx context.Context, server *Connection) error {
		reply, err := server.Policies.GetPolicy(ctx, &consentv1.GetPolicyRequest{
			Tenant:  c.NamedTenant(),
			Version: version,
		})
		pol = reply.GetPolicy()
		return err
	})
	return pol, err
}

// Permissions returns the permissions in the given policy version. Version 0 means the latest.
func (c *Context) Permissions(ctx context.Context, version int64) ([]string, error) {
	pol, err := c.Policy(ctx, version)
	return pol.GetPermissions(), err
}

// WithRetired returns the tenant's policy with the permissions that only its earlier versions
// declare: see policy.Policy.WithRetired. It omits the versions that it can't read, so that their
// permissions remain unknown.
func (c *Context) WithRetired(ctx context.Context, pol *policy.Policy) *policy.Policy {
	_ = c.Call(ExtraCall(ctx), func(ctx context.Context, server *Connection) error {
		request := &consentv1.GetPolicyRequest{Tenant: c.NamedTenant()}
		newest, err := server.Policies.GetPolicy(ctx, request)
		if err != nil {
			return err
		}

		newer := newest.GetPolicy()
		for version := newer.GetVersion() - 1; version > 0; version-- {
			request.Version = version
			reply, err := server.Policies.GetPolicy(ctx, request)
			if err != nil {
				return err
			}
			document := []byte(reply.GetPolicy().GetDocument())
			if older, err := rules.ParsePolicy(document); err == nil {
				pol = pol.WithRetired(older, consent.TimeOf(newer.GetPutAt().AsTime()))
			}
			newer = reply.GetPolicy()
		}
		return nil
	})
	return pol
}

// CheckDeclared returns client.ErrUnknownPermission, with a suggestion, for the first name that the
// policy doesn't define. It also fails if the policy can't be read.
func (c *Context) CheckDeclared(ctx context.Context, names ...string) error {
	permissions, err := c.Permissions(ctx, 0)
	unknown := Without(names, permissions)
	if err != nil || len(unknown) == 0 {
		return err
	}

	advice := apierrors.SpellingHint + ". If the permission is new, add it to the policy."
	hasPurpose := func(name string) bool { return strings.HasPrefix(name, unknown[0]+"/") }
	if i := slices.IndexFunc(permissions, hasPurpose); i >= 0 {
		advice = fmt.Sprintf("add a channel, as in %s.", permissions[i])
	} else if nearest := suggest.Nearest(unknown[0], permissions); nearest != "" {
		advice = fmt.Sprintf("did you mean %s?", nearest)
	}
	return apierrors.WithText(client.ErrUnknownPermission, fmt.Sprintf(
		"the policy of tenant %s has no permission %q (UNKNOWN_PERMISSION): %s Available: %s",
		c.Tenant(), unknown[0], advice, strings.Join(permissions, ", ")))
}

// DescribePermissionError replaces an UNKNOWN_PERMISSION error with a more detailed error, if it
// can read the policy or the tenant has none. It returns other errors unchanged.
func (c *Context) DescribePermissionError(ctx context.Context, err error, named ...string) error {
	isRawStatus := ReasonOf(status.Convert(err).Proto()) == "UNKNOWN_PERMISSION"
	if !isRawStatus && !errors.Is(err, client.ErrUnknownPermission) {
		return err
	}
	if strings.Contains(err.Error(), apierrors.SwappedText) {
		return err // the name may be a person's id
	}

	switch described := c.CheckDeclared(ctx, named...); {
	case errors.Is(described, client.ErrUnknownPermission):
		return described
	case ReasonOf(status.Convert(described).Proto()) == "UNKNOWN_VERSION":
		// An opt-out creates its tenant, even if the name is misspelled.
		return apierrors.WithText(client.ErrUnknownPermission, fmt.Sprintf(
			"tenant %q has no policy (UNKNOWN_PERMISSION): %s",
			c.Tenant(), apierrors.NoPolicyAdvice))
	}
	return err
}

// Without returns the elements of names that aren't in others.
func Without(names, others []string) []string {
	return slices.DeleteFunc(slices.Clone(names), func(name string) bool {
		return slices.Contains(others, name)
	})
}

// ReadPolicy reads a document; "-" is standard input.
func (c *Context) ReadPolicy(path string) ([]byte, error) {
	in, _, err := c.OpenInput(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("%w: generate a policy with 'consentd policy template'", err)
	}
	if err != nil {
		return nil, err
	}
	defer in.Close() //nolint:errcheck // read-only

	document, err := yamlfile.Read(in)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	return document, nil
}

// CheckPolicy parses a policy locally. Unlike server errors, its errors include the file name and
// line numbers.
func CheckPolicy(path string, document []byte) (*policy.Policy, error) {
	pol, err := rules.ParsePolicy(document)
	invalid, found := errors.AsType[*policy.Error](err)
	if !found {
		return pol, err
	}
	text := "the policy is invalid, and was not applied:"
	for _, fault := range invalid.Faults {
		text += "\n  " + FaultOutput(fault).Format(path)
	}
	return nil, errors.New(text)
}

// FaultOutput is a policy error or warning.
type FaultOutput struct {
	Line    int    `json:"line"`
	Column  int    `json:"column"`
	Path    string `json:"path"` // key path; empty for the whole document
	Message string `json:"message"`
}

// Format formats f like a compiler error, so that editors can jump to it.
func (f FaultOutput) Format(file string) string {
	if f.Path == "" {
		return fmt.Sprintf("%s:%d: %s", file, f.Line, f.Message)
	}
	return fmt.Sprintf("%s:%d: %s: %s", file, f.Line, f.Path, f.Message)
}

// FaultOutputs converts policy errors or warnings to output.
func FaultOutputs(found []policy.Fault) []FaultOutput {
	faults := make([]FaultOutput, len(found))
	for i, fault := range found {
		faults[i] = FaultOutput(fault)
	}
	return faults
}

// PeopleOutput converts a count of people. It returns nil if they weren't counted.
func PeopleOutput(o *consentv1.PeopleCount) *impact.People {
	if o == nil {
		return nil
	}
	return &impact.People{Number: o.GetPeople(), Refused: o.GetRefused()}
}

// NoPolicyText returns the warning for a write to a tenant without a policy.
func NoPolicyText(tenant string) string {
	return fmt.Sprintf("tenant %q has no policy, so this changes no decision until it has one: "+
		"%s. Then repeat the command, because only a policy reveals a misspelled permission. If "+
		"you meant another tenant, repeat it with --tenant", tenant, apierrors.NoPolicyAdvice)
}

// UncoveredText returns the warning for an event with a name that the policy doesn't define.
func UncoveredText(kind, name string, isDenial bool) string {
	effect := "this may change no decision"
	if isDenial {
		effect = "this opt-out may have no effect"
	}
	return fmt.Sprintf("no policy covers the %s %q, so %s", kind, name, effect)
}
