package policytestcmd

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/internal/lib/suggest"
	"github.com/consentd/consentd/internal/lib/yamldoc"
	"github.com/consentd/consentd/internal/lib/yamlfile"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/policy"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// testsPerReplica bounds the memory of a large file, since each test has a copy of the policy.
const testsPerReplica = 100

// runner runs test files, and collects their results.
type runner struct {
	cli      *cli.Context
	describe func(*consentv1.Explanation) string
	report   report
}

// policyFile is a parsed policy file.
type policyFile struct {
	*policy.Policy
	path        string
	document    []byte
	permissions []string
}

// runFile adds a file's results and mistakes to the report.
func (r *runner) runFile(ctx context.Context, path string) error {
	text, err := r.read(path)
	if err != nil {
		return cli.UsageErrorf("%w", err)
	}
	f := parseFile(text)
	defer func() {
		for _, fault := range f.Sorted(yamldoc.LineOf(text, len(text))) {
			r.report.Errors = append(r.report.Errors, mistake{path, cli.FaultOutput(fault)})
		}
	}()
	if len(f.Faults) > 0 {
		return nil
	}
	p := r.loadPolicy(f, filepath.Dir(path))
	if p == nil {
		return nil
	}

	for tests := range slices.Chunk(f.tests, testsPerReplica) {
		err := withReplica(ctx, func(conn *grpc.ClientConn) error {
			for i, t := range tests {
				s := &sandbox{conn: conn, tenant: fmt.Sprint("test-", i), policy: p}
				if err := r.runTest(ctx, s, path, f, t); err != nil {
					return err
				}
			}
			return nil
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// read reads a test file or a policy.
func (r *runner) read(path string) ([]byte, error) {
	in, _, err := r.cli.OpenInput(path)
	if err != nil {
		return nil, err
	}
	defer in.Close() //nolint:errcheck // read-only

	text, err := yamlfile.Read(in)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	return text, nil
}

// loadPolicy returns the policy of a file in dir, or records why there is none.
func (r *runner) loadPolicy(f *file, dir string) *policyFile {
	p := &policyFile{path: f.policy.Value}
	if !filepath.IsAbs(p.path) {
		p.path = filepath.Join(dir, p.path)
	}

	var err error
	if p.document, err = r.read(p.path); err != nil {
		f.Add(f.policy, "%v (the path is relative to the test file)", err)
		return nil
	}
	if p.Policy, err = rules.ParsePolicy(p.document); err != nil {
		f.Add(f.policy, "%s is invalid", p.path)
		if invalid, found := errors.AsType[*policy.Error](err); found {
			for _, fault := range cli.FaultOutputs(invalid.Faults) {
				r.report.Errors = append(r.report.Errors, mistake{p.path, fault})
			}
		}
		return nil
	}

	for _, permission := range p.Permissions {
		p.permissions = append(p.permissions, permission.Name)
	}
	if _, isKnown := r.report.Untested[p.path]; !isKnown {
		r.report.Untested[p.path] = p.permissions
	}
	return p
}

// runTest adds a test's result to the report, or its first mistake to f.
func (r *runner) runTest(ctx context.Context, s *sandbox, path string, f *file, t *test) error {
	if err := s.applyPolicy(ctx); err != nil {
		return f.addRejection(f.policy, err)
	}
	for _, e := range t.events {
		uncovered, err := s.write(ctx, e)
		if err != nil {
			return f.addRejection(e.at, err)
		}
		if len(uncovered) > 0 {
			f.addUnknown(e.at, uncovered[0].GetKind(), uncovered[0].GetName(), s.policy)
			return nil
		}
	}

	outcome := result{File: path, Name: t.name, Failures: []failure{}}
	for _, want := range t.expect {
		name := want.permission.Value
		if s.policy.Permission(name) == nil {
			f.addUnknown(want.permission, "permission", name, s.policy)
			return nil
		}
		answer, err := s.check(ctx, t.check, name)
		if err != nil {
			return f.addRejection(t.checkAt, err)
		}
		untested := r.report.Untested[s.policy.path]
		r.report.Untested[s.policy.path] = cli.Without(untested, []string{name})

		decision, reason := cli.DecisionName(answer.GetDecision()), cli.NameOf(answer.GetReason())
		if decision == want.decision && (want.reason == "" || reason == want.reason) {
			continue
		}
		explanation, err := s.explain(ctx, t.check)
		if err != nil {
			return err
		}
		outcome.Failures = append(outcome.Failures, failure{
			Line:        want.permission.Line,
			Permission:  name,
			Explanation: r.describe(explanation),
			Got:         decision + " " + reason,
			Want:        strings.TrimSpace(want.decision + " " + want.reason),
		})
	}

	r.report.add(outcome)
	return nil
}

// addRejection records the error of a request that the test got wrong. It returns other errors.
func (f *file) addRejection(at node, err error) error {
	switch s := status.Convert(err); s.Code() {
	case codes.InvalidArgument, codes.NotFound, codes.FailedPrecondition, codes.ResourceExhausted:
		f.Add(at, "%s", strings.TrimPrefix(s.Message(), "events[0]."))
		return nil
	default:
		return err
	}
}

// addUnknown records a permission, purpose or channel that the policy lacks.
func (f *file) addUnknown(at node, kind, name string, p *policyFile) {
	f.Add(at, "the policy doesn't cover the %s %s%s: its permissions are %s", kind,
		yamldoc.Quote(name), suggest.Hint(name, p.permissions), strings.Join(p.permissions, ", "))
}
